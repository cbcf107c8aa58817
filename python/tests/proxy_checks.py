"""`examples/video` behind nginx, with the configuration of `docs/deploy`. Only the full gate installs its tools."""

import contextlib
import http.client
import json
import os
import socket
import subprocess
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any
from urllib.parse import quote, urlencode

import pytest

from browser import page
from video_site import NODES, ROOT, Site
from waiting import PATIENCE, until

GUIDE = (ROOT / "docs/pages/http.md").read_text()
PROJECT = "/api/servers/projects/-"


@pytest.fixture(scope="module")
def site(cookie_file: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    with contextlib.ExitStack() as stack:
        site = Site(tmp_path_factory.mktemp("proxy"), cookie_file, stack)
        site.start_nodes()
        yield site


@contextlib.contextmanager
def running(words: list[str], output: Path) -> Iterator[None]:
    env = {"PATH": os.environ["PATH"] + ":/usr/sbin", "TOKEN": "acme"}
    with output.open("w") as file, subprocess.Popen(words, stdout=file, env=env) as process:
        try:
            yield
            assert process.poll() is None, f"{words[0]} has exited"
        finally:
            process.kill()


@contextlib.contextmanager
def nginx(site: Site, folder: Path, upstream_path: str = "") -> Iterator[str]:
    """Gives its address."""
    address = site.reserve()
    server = (ROOT / "docs/deploy/nginx.conf").read_text().replace("listen 80;", f"listen {address};")
    server = server.replace("http://app;", f"http://app{upstream_path};")
    for number, node in enumerate(NODES, 11):
        server = server.replace(f"10.0.0.{number}:8000", site.http[node])
    assert "10.0.0." not in server
    paths = "".join(f"{name}_temp_path {name};" for name in ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"])
    (folder / "nginx.conf").write_text(
        f"daemon off; master_process off; pid pid; events {{}} http {{ access_log access.log; {paths}\n{server} }}"
    )

    def is_listening() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", int(address.split(":")[1]))) == 0

    with running(["nginx", "-p", str(folder), "-e", "error.log", "-c", "nginx.conf"], folder / "nginx.out"):
        until(is_listening)
        yield address


def ask(address: str, line: str, status: int, body: object = None) -> Any:
    """It retries nothing, and sends no idempotency key."""
    method, path = line.split()
    headers = {"authorization": "Bearer acme", "content-type": "application/json"}
    with contextlib.closing(http.client.HTTPConnection(address, timeout=PATIENCE)) as connection:
        connection.request(method, path, None if body is None else json.dumps(body), headers)
        response = connection.getresponse()
        text = response.read()
    assert response.status == status, (line, text)
    return json.loads(text or "null")


@pytest.mark.parametrize("upstream_path", ["", "/api/"])
def test_a_key_in_the_query_arrives_unchanged(site: Site, tmp_path: Path, upstream_path: str) -> None:
    key = f"acme//../%2F é+?#{upstream_path}"
    comment = {"second": 0, "text": "a"}
    in_path = f"POST /api/servers/projects/{quote(key, safe='')}/comment"
    with nginx(site, tmp_path, upstream_path) as address:
        assert ask(address, f"POST {PROJECT}/comment?{urlencode({'key': key})}", 200, comment) == 0
        assert ask(site.http["ash"], in_path, 200, comment) == 1
        if upstream_path:
            assert "proxy" in ask(address, in_path, 404, comment)["detail"]
        else:
            assert ask(address, in_path, 200, comment) == 2


class Load:
    """Calls, runs, lists and refused requests, each from its own thread."""

    def __init__(self, address: str) -> None:
        self.address = address
        self.comments: list[str] = []
        self.has_ended = threading.Event()

    def comment(self) -> None:
        while not self.has_ended.wait(0.02):
            number = len(self.comments)
            body = {"second": 0, "text": f"{number}\n\ndata: é"}
            assert ask(self.address, f"POST {PROJECT}/comment?key=acme/intro", 200, body) == number
            self.comments.append(str(body["text"]))

    def upload(self) -> None:
        number = 0
        while not self.has_ended.wait(0.2):
            number += 1
            ask(self.address, f"PUT /api/workflows/uploads/-?key=acme/{number}", 201, {"minutes": 1})
            latest = ask(self.address, "GET /api/views/uploads/by_start?prefix=acme&reverse=true&limit=1", 200)
            assert latest["items"][0]["key"] == f"acme/{number}"

    def trespass(self) -> None:
        while not self.has_ended.wait(0.1):
            ask(self.address, f"POST {PROJECT}/comment?key=other/intro", 403, "x" * 200_000)


def test_a_rolling_restart_fails_no_request_and_streams_have_each_entry_once(site: Site, tmp_path: Path) -> None:
    with contextlib.ExitStack() as stack:
        address = stack.enter_context(nginx(site, tmp_path))
        evaluate = stack.enter_context(page(f"http://{address}/api/openapi.json", tmp_path / "profile"))
        evaluate('document.cookie = "token=acme"; var seen = []; console.log = (entry) => seen.push(entry.text);')
        evaluate(GUIDE.split("```js\n")[1].split("```")[0])
        follower = GUIDE.split("```python\n")[1].split("```")[0].replace("localhost:8000", address)
        followed = tmp_path / "followed"
        stack.enter_context(running([str(ROOT / "target/tools/openapi/bin/python"), "-uc", follower], followed))

        load = Load(address)
        with ThreadPoolExecutor() as pool:
            threads = [pool.submit(work) for work in [load.comment, load.upload, load.trespass]]
            try:
                until(lambda: evaluate("seen.length") and followed.read_text())
                for node in NODES:
                    site.processes[node].terminate()
                    assert site.processes[node].wait(PATIENCE) == 0
                    site.start(node)
                    site.until_ready()
            finally:
                load.has_ended.set()
        for thread in threads:
            thread.result()

        count = len(load.comments)
        until(lambda: evaluate("seen.length") >= count and followed.read_text().count("\n") >= count)
        assert evaluate("seen") == load.comments
        assert [json.loads(line)["text"] for line in followed.read_text().splitlines()] == load.comments

    requests = (tmp_path / "access.log").read_text().splitlines()
    for client in ["Chrome", "httpx"]:
        streams = sum("/comments?" in line and client in line for line in requests)
        assert streams >= 2, f"{client} has never reconnected"
    print(f"\n{len(requests)} requests through nginx, none failed; EventSource and httpx-sse got {count} entries once")
