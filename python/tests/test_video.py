"""`examples/video` on real processes, which are deployed and killed under load."""

import contextlib
import json
import os
import threading
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from decimal import Decimal
from pathlib import Path

import pytest

from clusterluck import CallFailed, Client
from video_site import ENCODERS, NODES, TRANSCRIBERS, VIDEO, Site, upload_path
from waiting import PATIENCE, until

pytestmark = pytest.mark.skipif(not VIDEO.exists(), reason="`cargo xtask python` builds the example")

MEDIA = {"frames": b"\7" * 3_000, "audio": bytes(8_000) + b"\0\xff" * 4_000}
ENCODED = bytes([255, 7, 255, 7, 255, 7, 235, 7]) * 3
CAPTIONS = [{"second": 0, "text": "[silence]"}, {"second": 1, "text": "[sound]"}]
PUBLISHED = {"encoded": {"frames": 3, "bytes": 24}, "transcript": {"captions": CAPTIONS, "cost": "0.0006"}}
READERS = {"frames": ENCODERS, "audio": TRANSCRIBERS}


@pytest.fixture(scope="module")
def site(cookie_file: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    with contextlib.ExitStack() as stack:
        site = Site(tmp_path_factory.mktemp("video"), cookie_file, stack)
        site.start_nodes()
        for worker in ENCODERS + TRANSCRIBERS:
            site.start(worker)
        yield site


@pytest.fixture(scope="module")
def client(site: Site, cookie_file: Path) -> Iterator[Client]:
    with Client(site.mesh.values(), cookie_file=cookie_file, within=PATIENCE) as client:
        yield client


class Tenant:
    """The uploads of one test."""

    def __init__(self, site: Site, name: str) -> None:
        self.site = site
        self.name = name
        self.keys: list[str] = []
        assert site.request("POST", f"/api/servers/tenants/{name}/set_quota", {"minutes": 1_000}) == (200, "null")

    def upload(self, id: str, *, minutes: str = "0.1", **files: bytes | None) -> str:
        """A file that is `None` becomes a named pipe, so that its task runs until `release`."""
        key = f"{self.name}/{id}"
        folder = self.site.folder / "media" / key
        folder.mkdir(parents=True)
        for name, content in {**MEDIA, **files}.items():
            if content is None:
                os.mkfifo(folder / name)
            else:
                (folder / name).write_bytes(content)
        assert self.site.request("PUT", upload_path(key), {"minutes": minutes}) == (201, "")
        self.keys.append(key)
        return key

    def hold(self, id: str, file: str) -> tuple[str, str]:
        """An upload whose task is reading this file, and its worker."""
        key = self.upload(id, minutes="0.1", **{file: None})
        (worker,) = until(lambda: [name for name in READERS[file] if self.site.executions(name)[key]])
        return key, worker

    def release(self, key: str, file: str) -> None:
        (self.site.folder / "media" / key / file).write_bytes(MEDIA[file])

    @contextlib.contextmanager
    def load(self) -> Iterator[None]:
        has_ended = threading.Event()

        def upload_steadily() -> None:
            while not has_ended.wait(0.25):
                self.upload(f"load-{len(self.keys)}")

        with ThreadPoolExecutor() as pool:
            uploading = pool.submit(upload_steadily)
            try:
                until(lambda: len(self.keys) >= 3)
                yield
            finally:
                has_ended.set()
            uploading.result()

    def outcome(self, key: str) -> object:
        def ended() -> object:
            status, text = self.site.request("GET", f"{upload_path(key)}/result")
            return status != 202 and json.loads(text)

        return until(ended)

    def used(self) -> Decimal:
        return Decimal(json.loads(self.site.request("POST", f"/api/servers/tenants/{self.name}/show")[1])["used"])

    def publish_all(self) -> None:
        for key in self.keys:
            self.site.request("POST", f"{upload_path(key)}/signals/approval", True)
        for key in self.keys:
            assert self.outcome(key) == {"Published": PUBLISHED}
            assert (self.site.folder / "media" / key / "encoded").read_bytes() == ENCODED
        assert self.used() == Decimal("0.1") * len(self.keys)

    def repeated(self) -> Counter[str]:
        """The executions beyond the two tasks of each upload."""
        executions = self.site.executions(*ENCODERS, *TRANSCRIBERS)
        return Counter({key: executions[key] - 2 for key in self.keys if executions[key] != 2})


def until_listed(site: Site, client: Client, name: str, *, is_draining: bool) -> None:
    queue = client.queue("task:encode" if name in ENCODERS else "task:transcribe")
    expected = (f"{name}:{site.processes[name].pid}", is_draining)

    def is_listed() -> bool:
        try:
            tasks = queue.describe().tasks
        except CallFailed:
            return False
        return tasks is not None and expected in [(worker.name, worker.is_draining) for worker in tasks.workers]

    until(is_listed)


def test_bad_uploads_fail_with_their_reason_and_use_no_quota(site: Site, client: Client) -> None:
    tenant = Tenant(site, "bad")
    failing = {
        tenant.upload("cut", frames=b"\7"): "frame is incomplete",
        tenant.upload("mute", audio=b""): "track is empty",
    }
    for key, reason in failing.items():
        assert "no-result" in str(tenant.outcome(key))
        assert reason in str(client.workflows("uploads")[key].describe())
    assert tenant.outcome(tenant.upload("long", minutes="1000.1")) == "OverQuota"
    assert tenant.outcome(tenant.upload("../other")) == "Invalid"
    assert tenant.outcome(tenant.upload("negative", minutes="-1")) == "Invalid"
    assert tenant.used() == 0


def test_both_workers_report_progress(site: Site, client: Client) -> None:
    tenant = Tenant(site, "progress")
    key = tenant.upload("minute", frames=bytes(1_500_000), audio=bytes(480_000))
    site.request("POST", f"{upload_path(key)}/signals/approval", False)
    updates = client.workflows("uploads")[key].progress(int)
    assert [(each.step, each.value) for each in updates if each.value] == [("encode", 1_500), ("transcribe", 60)]
    assert tenant.outcome(key) == "Rejected"


@pytest.mark.slow
def test_a_rolling_restart_of_the_nodes_repeats_no_task(site: Site) -> None:
    tenant = Tenant(site, "nodes")
    with tenant.load():
        held = {file: tenant.hold(file, file)[0] for file in MEDIA}
        for node in NODES:
            site.processes[node].terminate()
            assert site.processes[node].wait() == 0
            site.start(node)
            site.until_ready()
        for file, key in held.items():
            tenant.release(key, file)
    tenant.publish_all()
    assert not tenant.repeated()


def test_a_rolling_restart_of_the_workers_repeats_no_task(site: Site, client: Client) -> None:
    tenant = Tenant(site, "workers")
    with tenant.load():
        for file, workers in READERS.items():
            # Three tasks on two workers with two slots each: both are busy when they are stopped.
            held = [tenant.hold(f"{file}-{number}", file) for number in range(3)]
            for worker in workers:
                site.processes[worker].terminate()
                until_listed(site, client, worker, is_draining=True)
                for key in [key for key, holder in held if holder == worker]:
                    tenant.release(key, file)
                assert site.processes[worker].wait() == 0
                site.start(worker)
                until_listed(site, client, worker, is_draining=False)
    tenant.publish_all()
    assert not tenant.repeated()


def test_the_tasks_of_killed_workers_finish_elsewhere(site: Site) -> None:
    tenant = Tenant(site, "kills")
    with tenant.load():
        held = {file: tenant.hold(file, file) for file in MEDIA}
        for _, worker in held.values():
            site.processes[worker].kill()
            site.processes[worker].wait()
        for file, (key, _) in held.items():
            tenant.release(key, file)
    tenant.publish_all()
    repeated = tenant.repeated()
    assert [repeated[key] for key, _ in held.values()] == [1, 1]
    assert repeated.total() <= 4, "the killed workers had four slots"
    for _, worker in held.values():
        site.start(worker)
