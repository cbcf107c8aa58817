"""The HTTP API of `examples/video`, with a browser, node.js and a load balancer's view of a restart."""

import contextlib
import http.client
import itertools
import json
import shutil
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from browser import page
from test_video import Tenant
from video_site import ENCODERS, NODES, VIDEO, Site, upload_path
from waiting import PATIENCE, until

pytestmark = pytest.mark.skipif(not VIDEO.exists(), reason="`cargo xtask python` builds the example")


@pytest.fixture(scope="module")
def site(cookie_file: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    with contextlib.ExitStack() as stack:
        site = Site(tmp_path_factory.mktemp("http"), cookie_file, stack)
        site.start_nodes()
        yield site


def comment(site: Site, project: str, text: str, **options: str) -> tuple[int, str]:
    return site.request("POST", f"/api/servers/projects/{project}/comment", {"second": 0, "text": text}, **options)


def test_a_repeated_request_takes_effect_once_through_any_node(site: Site) -> None:
    assert [comment(site, "repeated", "a", key="one", via=node) for node in NODES] == [(200, "0")] * 3
    assert comment(site, "repeated", "a") == (200, "1")


def test_a_tenant_reaches_and_lists_only_its_own_keys(site: Site) -> None:
    for key in ["acme/1", "acme2/1", "acme/2"]:
        assert site.request("PUT", upload_path(key), {"minutes": 1}, token=key[:-2]) == (201, "")
        assert site.get(f"{upload_path(key)}/result?wait=60") == "OverQuota"
    listing = "/api/views/uploads/by_start?reverse=true&prefix=acme"
    assert [site.request("GET", listing, token=token)[0] for token in ["acme2", "expired"]] == [403, 401]
    uploads = json.loads(site.request("GET", listing, token="acme")[1])["items"]
    assert [(upload["key"], upload["status"]) for upload in uploads] == [
        ("acme/2", "completed"),
        ("acme/1", "completed"),
    ]
    for key in ["acme2%2F1", "acme%32%2f1", "acme%2F..%2Facme2%2F1", "acme%2F1/../acme2%2F1", "acme2/1"]:
        assert site.request("GET", f"/api/workflows/uploads/{key}", token="acme")[0] in (403, 404)
    for path, status in [
        ("servers/tenants/acme/set_quota", 403),
        ("servers/tenants/acme/release", 404),
        ("tasks/transcribe/poll", 403),
    ]:
        assert site.request("POST", f"/api/{path}", 1, token="acme")[0] == status


@pytest.mark.skipif(not shutil.which("chromium"), reason="`.ci/install` installs Chromium")
def test_event_source_gets_each_entry_once_while_its_node_is_killed(site: Site, tmp_path: Path) -> None:
    sent: list[str] = []

    def send_some() -> None:
        for _ in range(5):
            sent.append(f"{len(sent)}\n\ndata: é\u2028")
            assert comment(site, "acme%2Flive", sent[-1])[0] == 200

    with page(f"http://{site.http['cedar']}/api/openapi.json", tmp_path) as evaluate:
        evaluate("""
            document.cookie = "token=acme";
            var seen = [];
            var source = new EventSource("/api/servers/projects/acme%2Flive/comments");
            source.onmessage = (event) => seen.push(JSON.parse(event.data).text);
        """)
        send_some()
        until(lambda: evaluate("seen.length"))
        site.processes["cedar"].kill()
        site.processes["cedar"].wait()
        send_some()
        assert evaluate("seen.length") <= 5
        site.start("cedar")
        send_some()
        until(lambda: sent[-1] in evaluate("seen"))
        assert evaluate("seen") == sent
    site.until_ready()


@pytest.mark.skipif(not shutil.which("node"), reason="`.ci/install` installs node.js")
@pytest.mark.slow
def test_a_worker_with_only_fetch_completes_tasks_and_is_killed_in_one(site: Site) -> None:
    site.start(ENCODERS[0])
    site.start("fetcher-1")
    tenant = Tenant(site, "fetch")
    first = tenant.upload("first")
    tenant.publish_all()
    held = tenant.upload("held", audio=None)
    until(lambda: site.executions("fetcher-1")[held])
    site.processes["fetcher-1"].kill()
    site.processes["fetcher-1"].wait()
    site.start("fetcher-2")
    until(lambda: site.executions("fetcher-2")[held])
    site.processes["fetcher-2"].terminate()
    tenant.release(held, "audio")
    tenant.publish_all()
    assert site.processes["fetcher-2"].wait(PATIENCE) == 0
    assert site.executions("fetcher-1", "fetcher-2") == {first: 1, held: 2}


@pytest.mark.slow
def test_no_request_fails_in_a_rolling_restart(site: Site) -> None:
    has_ended = threading.Event()

    def balance() -> int:
        """It keeps its connections, follows `/ready`, and retries nothing."""
        headers = {"authorization": "Bearer admin", "content-type": "application/json"}
        connections = {node: http.client.HTTPConnection(site.http[node], timeout=PATIENCE) for node in NODES}
        count = 0
        for node, connection in itertools.cycle(connections.items()):
            if has_ended.is_set():
                break
            is_ready = site.is_ready(node)
            for _ in range(10 if is_ready else 0):
                connection.request("POST", "/api/servers/projects/rolling/comment", '[0, "a"]', headers)
                assert connection.getresponse().read().decode() == str(count)
                count += 1
            if not is_ready:
                connection.close()
        for connection in connections.values():
            connection.close()
        return count

    with ThreadPoolExecutor() as pool:
        balancing = pool.submit(balance)
        try:
            for node in NODES:
                site.processes[node].terminate()
                assert site.processes[node].wait() == 0
                site.start(node)
                site.until_ready()
        finally:
            has_ended.set()
        assert balancing.result() >= 30
