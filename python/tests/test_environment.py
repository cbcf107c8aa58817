"""`from_env` reads the variables of the command line, and the constructors do not."""

import asyncio
import os
import signal
import socket
import subprocess
import sys
from collections.abc import Callable
from http.client import HTTPConnection
from pathlib import Path

import pytest

from clusterluck import Client, Error, Node, aio
from conftest import NodeOf


@pytest.fixture(autouse=True)
def _environment(monkeypatch: pytest.MonkeyPatch, cookie_file: Path, tmp_path: Path) -> None:
    for name in [name for name in os.environ if name.startswith("CLUSTERLUCK_")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    monkeypatch.setenv("CLUSTERLUCK_ID", "configured")
    monkeypatch.setenv("CLUSTERLUCK_LISTEN", "127.0.0.1:0")
    monkeypatch.setenv("CLUSTERLUCK_COOKIE", cookie_file.read_text())


def test_nodes_and_clients_share_the_settings_of_a_shell(
    monkeypatch: pytest.MonkeyPatch, cookie_file: Path, tmp_path: Path
) -> None:
    monkeypatch.setenv("CLUSTERLUCK_DATA_DIR", str(tmp_path / "data"))
    monkeypatch.setenv("CLUSTERLUCK_DURABLE", "configured")

    async def main() -> None:
        async with aio.Node.from_env() as node:
            monkeypatch.setenv("CLUSTERLUCK_NODE_PORT", node.node.address.split(":")[1])
            async with aio.Client.from_env() as luck:
                assert await luck.registers("flags").set("mode", 1, timeout=60) > 0
            with Client(node.node.address, cookie_file=cookie_file) as client:
                assert list(client.members()) == ["configured"]

    asyncio.run(main())


def test_a_constructor_keeps_the_users_cookie_and_warns(caplog: pytest.LogCaptureFixture) -> None:
    with Node("plain") as node, Client(node.address) as luck:
        assert list(luck.members()) == ["plain"]
        with pytest.raises(Error):
            Client.from_env(node.address, within=0.3)
    assert "CLUSTERLUCK_COOKIE is set, but Node() uses the user's own cookie: call Node.from_env()" in caplog.text


@pytest.mark.parametrize(("name", "value"), [("ID", ""), ("WEIGHT", "heavy"), ("COOKIE", ""), ("COOKIE", "hunter2")])
def test_a_wrong_variable_is_named(snake: Node, monkeypatch: pytest.MonkeyPatch, name: str, value: str) -> None:
    monkeypatch.setenv(f"CLUSTERLUCK_{name}", value)
    starts: list[Callable[[], object]] = [Node.from_env]
    if name == "COOKIE":
        starts.append(lambda: Client.from_env(snake.address))
    for start in starts:
        with pytest.raises(Error, match=f"CLUSTERLUCK_{name}") as failed:
            start()
        assert "hunter2" not in str(failed.value)


def test_quotes_are_removed_and_a_tilde_is_not(snake: Node, cookie_file: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CLUSTERLUCK_COOKIE_FILE", f'"{cookie_file}"\r')
    monkeypatch.setenv("CLUSTERLUCK_NODE_PORT", f"'{snake.address.split(':')[1]}'")
    with Client.from_env() as client:
        assert client.members()
    monkeypatch.setenv("CLUSTERLUCK_COOKIE_FILE", "~/cookie")
    for start in (Node.from_env, Client.from_env):
        with pytest.raises(Error, match="CLUSTERLUCK_COOKIE_FILE: it begins with `~`"):
            start()


def test_run_serves_probes_and_leaves_on_exit(node_of: NodeOf) -> None:
    parent = node_of("parent")
    with socket.socket() as reserved:
        # On Linux the node can listen at a port that is bound and does not listen.
        reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reserved.bind(("127.0.0.1", 0))
        port = reserved.getsockname()[1]
        if sys.platform != "linux":
            reserved.close()
        variables = {
            "MEET": parent.address,
            "METRICS_LISTEN": f"127.0.0.1:{port}",
            "LEAVE_ON_EXIT": "1",
            "GRACE": "50s",
        }
        environment = os.environ | {f"CLUSTERLUCK_{name}": value for name, value in variables.items()}
        program = "from clusterluck import Node; Node.from_env(within=60).run()"
        with subprocess.Popen([sys.executable, "-c", program], env=environment) as child:
            try:
                while child.poll() is None and not (is_live(port) and "configured" in parent.members()):
                    with pytest.raises(subprocess.TimeoutExpired):
                        child.wait(0.05)
                child.send_signal(signal.SIGTERM)
                assert child.wait(60) == 0
            finally:
                child.kill()
    assert list(parent.members()) == ["parent"]


def is_live(port: int) -> bool:
    connection = HTTPConnection("127.0.0.1", port, timeout=60)
    try:
        connection.request("GET", "/live")
        return connection.getresponse().status == 200
    except ConnectionRefusedError:
        return False
    finally:
        connection.close()
