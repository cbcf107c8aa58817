"""Fixtures: a Rust node with a durable store and workflows, and a client of it."""

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from clusterluck import Client
from test_rust import RUST


@pytest.fixture(scope="module")
def ash(cookie_file: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """The address of the Rust node."""
    words = [RUST, "store", cookie_file, tmp_path_factory.mktemp("ash")]
    with subprocess.Popen([str(word) for word in words], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as node:
        assert node.stdout is not None
        yield node.stdout.readline().decode().strip()


@pytest.fixture(scope="module")
def client(ash: str, cookie_file: Path) -> Iterator[Client]:
    with Client(ash, cookie_file=cookie_file) as luck:
        luck.wait_for_store(60)
        yield luck
