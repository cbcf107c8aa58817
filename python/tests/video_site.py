"""The processes of `examples/video`: three nodes, two Rust workers and two Python workers."""

import contextlib
import http.client
import json
import os
import re
import socket
import subprocess
import sys
import uuid
from collections import Counter
from pathlib import Path
from typing import Any
from urllib.parse import quote

from waiting import PATIENCE, until

ROOT = Path(__file__).parent.parent.parent
VIDEO = ROOT / "target/debug/video"
NODES = ["ash", "birch", "cedar"]
ENCODERS = ["encoder-1", "encoder-2"]
TRANSCRIBERS = ["transcriber-1", "transcriber-2"]
TOKENS = {"admin": "admin", "worker": "worker", "acme": {"tenant": "acme"}, "acme2": {"tenant": "acme2"}}


class Site:
    """Each process keeps its ports, its folder and its log across restarts. `stack` kills them."""

    def __init__(self, folder: Path, cookie_file: Path, stack: contextlib.ExitStack) -> None:
        self.folder = folder
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self._cookie_file = cookie_file
        self._stack = stack
        (folder / "tokens.json").write_text(json.dumps(TOKENS))
        self.mesh = {node: self.reserve() for node in NODES}
        self.http = {node: self.reserve() for node in NODES}
        self._probes = {node: self.reserve() for node in NODES}

    def start(self, name: str) -> None:
        settings = {"MEET": ",".join(self.mesh.values()), "COOKIE_FILE": str(self._cookie_file)}
        if name in NODES:
            settings |= {"ID": name, "GRACE": "30s", "DATA_DIR": name, "DURABLE": "ash"}
            settings |= {"LISTEN": self.mesh[name], "METRICS_LISTEN": self._probes[name]}
            words = [str(VIDEO), "node", self.http[name]]
        elif name in ENCODERS:
            words = [str(VIDEO), "worker"]
        elif name.startswith("fetcher"):
            words = ["node", str(ROOT / "examples/video/transcriber.mjs"), f"http://{self.http['birch']}/api"]
        else:
            words = [sys.executable, str(ROOT / "examples/video/transcriber.py")]
        env = {key: value for key, value in os.environ.items() if not key.startswith("CLUSTERLUCK")}
        env |= {f"CLUSTERLUCK_{key}": value for key, value in settings.items()} | {"HOSTNAME": name, "TOKEN": "worker"}
        with (self.folder / f"{name}.log").open("a") as log:
            process = self._stack.enter_context(subprocess.Popen(words, cwd=self.folder, env=env, stderr=log))
        self._stack.callback(process.kill)
        self.processes[name] = process

    def start_nodes(self) -> None:
        for node in NODES:
            self.start(node)
        self.until_ready()

    def is_ready(self, node: str) -> bool:
        return _request(self._probes[node], "GET", "/ready", None, {}) is not None

    def until_ready(self) -> None:
        until(lambda: all(map(self.is_ready, NODES)))

    def request(
        self, method: str, path: str, body: object = None, *, token: str = "admin", key: str = "", via: str = ""
    ) -> tuple[int, str]:
        """Retries on the next node, under one idempotency key."""
        addresses = [self.http[via]] if via else self.http.values()
        headers = {"authorization": f"Bearer {token}", "idempotency-key": key or str(uuid.uuid4())}
        return until(
            lambda: next(filter(None, (_request(each, method, path, body, headers) for each in addresses)), None)
        )

    def get(self, path: str) -> Any:
        status, text = self.request("GET", path)
        assert status == 200, text
        return json.loads(text)

    def executions(self, *workers: str) -> Counter[str]:
        """How often these workers have begun the task of each upload, by their own logs."""
        logs = "".join((self.folder / f"{name}.log").read_text() for name in workers)
        return Counter(re.findall(r'(?:encoding|transcribing) run="uploads/(.*?)"', logs))

    def reserve(self) -> str:
        """On Linux a program can listen at a port that stays bound here, so that no other test gets it."""
        holder = self._stack.enter_context(socket.socket())
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        holder.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{holder.getsockname()[1]}"
        if sys.platform != "linux":
            holder.close()
        return address


def upload_path(key: str) -> str:
    return f"/api/workflows/uploads/{quote(key, safe='')}"


def _request(address: str, method: str, path: str, body: object, headers: dict[str, str]) -> tuple[int, str] | None:
    """`None` if the node is unavailable."""
    with contextlib.closing(http.client.HTTPConnection(address, timeout=PATIENCE)) as connection:
        try:
            text = None if body is None else json.dumps(body)
            connection.request(method, path, text, {"content-type": "application/json", **headers})
            response = connection.getresponse()
            return None if response.status in (503, 504) else (response.status, response.read().decode())
        except (OSError, http.client.HTTPException):
            return None
