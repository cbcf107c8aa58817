"""Fixtures and classes for tests that start one store with several programs in turn."""

import json
import re
import subprocess
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest

from clusterluck import DeployRefused, Durable, Log, Map, Node, Turn
from conftest import NodeOf
from waiting import PATIENCE

COMMAND = Path(__file__).parent.parent.parent / "target/debug/clusterluck"
SCRIPTS: list[Callable[[Any], object]] = []

Start = Callable[[], Node]

needs_command = pytest.mark.skipif(not COMMAND.exists(), reason="the command line is built by `cargo test --workspace`")


class Scripted:
    def script(self) -> object:
        return SCRIPTS[-1](self)


@dataclass
class Loan:
    film: str = ""
    days: int = 0


@dataclass
class Customer(Scripted):
    cents: int = 0
    blocked: str | None = None
    notes: Log[str] = field(default_factory=Log)
    loans: Map[int, Loan] = field(default_factory=Map)

    def join(self, cents: int) -> None:
        self.cents, self.blocked = cents, "fraud"
        self.notes.append("joined")
        self.loans[1] = Loan("Alien", 3)

    def join_later(self, turn: Turn, cents: int) -> None:
        turn.remind("join", 86_400, "join", cents)


@pytest.fixture
def start(node_of: NodeOf, tmp_path: Path) -> Start:
    """Starts the only node of this test's store."""
    return lambda: node_of("one", data_dir=tmp_path / "one", durable="one", shards=1)


def fill(start: Start, **cents: int) -> None:
    """Stores these customers, or else `ada`, with the first program."""
    with start() as node:
        customers = node.serve_durable("customers", Customer)
        for key, amount in (cents or {"ada": 5}).items():
            customers[key].call("join", amount, timeout=PATIENCE)


def script(kind: Durable, body: Callable[[Any], object], key: str = "ada") -> Any:
    SCRIPTS.append(body)
    return kind[key].call("script", timeout=PATIENCE)


def to_accept(refusal: object) -> tuple[str, str]:
    """The kind and the id that a refusal names."""
    found = re.search(r"durable accept (\S+) ([0-9a-f]{8})", str(refusal))
    assert found, refusal
    return found[1], found[2]


def serve_accepted(node: Node, kind: str, server: type, **settings: Any) -> Durable:
    """Serves a class that the store refuses, after an operator has accepted it."""
    with pytest.raises(DeployRefused) as refused:
        node.serve_durable(kind, server, **settings)
    node.accept(*to_accept(refused.value))
    return node.serve_durable(kind, server, **settings)


def command(node: Node, cookie_file: Path, *words: str) -> Any:
    """The data of `clusterluck durable …`."""
    options = ["--json", "--timeout", "60s", "-p", node.address.rpartition(":")[2], "--cookie-file", str(cookie_file)]
    output = subprocess.run([str(COMMAND), *options, "durable", *words], capture_output=True, text=True)
    assert output.returncode == 0, output.stdout + output.stderr
    return json.loads(output.stdout)["data"]
