"""Nodes that tests may use: each in this process, on a free port, with a cookie of its own cluster."""

import contextlib
import os
import secrets
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from clusterluck import Client, Node

NodeOf = Callable[..., Node]
Run = Callable[..., "subprocess.CompletedProcess[str]"]


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Leaves out the slow tests, unless `SLOW_TESTS=1` is set."""
    if os.environ.get("SLOW_TESTS") != "1":
        slow = [item for item in items if item.get_closest_marker("slow")]
        config.hook.pytest_deselected(items=slow)
        items[:] = [item for item in items if item not in slow]


class Greeter:
    """The server of most tests."""

    def __init__(self) -> None:
        self.greeted = 0

    def hello(self, name: str) -> str:
        self.greeted += 1
        return f"bonjour {name}"

    def count(self) -> int:
        return self.greeted

    def fail(self) -> None:
        raise KeyError("no such thing")

    def forget(self) -> None:
        self.greeted = 0


@pytest.fixture(scope="session")
def cookie_file(tmp_path_factory: pytest.TempPathFactory) -> Path:
    file = tmp_path_factory.mktemp("cluster") / "cookie"
    file.touch(mode=0o600)
    file.write_text(secrets.token_hex(32))
    return file


@pytest.fixture
def node_of(cookie_file: Path) -> Iterator[NodeOf]:
    """Starts nodes, and closes them after the test."""
    with contextlib.ExitStack() as nodes:
        yield lambda id, **settings: nodes.enter_context(Node(id, cookie_file=cookie_file, **settings))


@pytest.fixture(scope="module")
def snake(cookie_file: Path) -> Iterator[Node]:
    """One node with a greeter, for tests that only call."""
    with Node("snake", cookie_file=cookie_file) as node:
        node.serve("greeter", Greeter())
        yield node


@pytest.fixture
def luck(snake: Node, cookie_file: Path) -> Iterator[Client]:
    with Client(snake.address, cookie_file=cookie_file) as client:
        yield client


@pytest.fixture
def run(snake: Node, cookie_file: Path) -> Run:
    """Runs a program of its own, which finds the node and the cookie in its environment, and has to end in time."""

    def program(text: str, *, within: float = 30) -> "subprocess.CompletedProcess[str]":
        place = {"NODE": snake.address, "COOKIE": str(cookie_file)}
        return subprocess.run(
            [sys.executable, "-c", text], env=os.environ | place, capture_output=True, text=True, timeout=within
        )

    return program
