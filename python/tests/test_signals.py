"""`Node.run` shuts a node down gracefully when its process is told to stop."""

import os
import shutil
import signal
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

import pytest

from clusterluck import Error
from conftest import NodeOf

PRELUDE = """
import asyncio, os, signal, sys, threading, time
from dataclasses import dataclass
from clusterluck import Node, aio

@dataclass
class Counter:
    total: int = 0

    def add(self, seconds: float) -> int:
        time.sleep(seconds)
        self.total += 1
        return self.total

def report_when_signals_are_caught():
    while signal.getsignal(signal.SIGTERM) == signal.SIG_DFL:
        time.sleep(0.01)
    print("running", flush=True)

threading.Thread(target=report_when_signals_are_caught, daemon=True).start()
settings = dict(meet=os.environ["NODE"], cookie_file=os.environ["COOKIE"], within=30)
"""

BLOCKING = """
node = Node("child", **settings)
node.serve_keyed("counters", Counter)
node.run()
"""

ASYNCIO = """
async def main():
    async with aio.Node("child", **settings) as node:
        node.node.serve_keyed("counters", Counter)
        await node.run()
asyncio.run(main())
"""

EPILOGUE = """
print("restored:", signal.getsignal(signal.SIGTERM) == signal.SIG_DFL)
"""


@dataclass
class Counter:
    total: int = 0

    def add(self, seconds: float) -> int:
        self.total += 1
        return self.total


@pytest.mark.parametrize(
    ("program", "number", "busy_seconds"),
    # A handler that is busy for 3 s outlasts the hand-over of a plain `close`.
    [(BLOCKING, signal.SIGTERM, 3), (BLOCKING, signal.SIGINT, 0), (ASYNCIO, signal.SIGTERM, 3)],
    ids=["SIGTERM", "SIGINT", "asyncio"],
)
def test_a_signal_hands_keyed_state_to_another_node(
    node_of: NodeOf, cookie_file: Path, program: str, number: int, busy_seconds: float
) -> None:
    parent = node_of("parent")
    parent.serve_keyed("counters", Counter)
    events = parent.events()
    environment = os.environ | {"NODE": parent.address, "COOKIE": str(cookie_file)}
    command = [sys.executable, "-c", PRELUDE + program + EPILOGUE]
    with subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, text=True) as child:
        try:
            assert child.stdout is not None
            assert child.stdout.readline() == "running\n"
            while "child" not in parent.members():
                next(events)
            key = next(key for key in map(str, range(1000)) if parent.owners(key) == ["child"])
            counter = parent.keyed("counters", key)
            assert counter.call("add", 0, timeout=30) == 1
            counter.cast("add", busy_seconds)
            child.send_signal(number)
            assert child.communicate(timeout=60)[0] == "restored: True\n"
        finally:
            child.kill()
    assert child.returncode == 0
    assert counter.call("add", 0, timeout=30) == 3


@pytest.mark.parametrize(
    ("statement", "code"),
    [("pass", 143), ("node.close(); node.run()", 143), ("signal.signal(signal.SIGTERM, lambda *_: sys.exit(7))", 7)],
    ids=["before run", "after run", "own handler"],
)
def test_the_first_process_of_a_container_obeys_sigterm(cookie_file: Path, statement: str, code: int) -> None:
    container = ["unshare", "--user", "--map-root-user", "--pid", "--fork", "--kill-child"]
    if not shutil.which("unshare") or subprocess.run([*container, "true"], check=False).returncode != 0:
        pytest.skip("it needs PID namespaces")
    program = f"""
import contextlib, signal, sys
from clusterluck import Error, Node
node = Node("child", cookie_file={str(cookie_file)!r})
with contextlib.suppress(Error):
    {statement}
signal.raise_signal(signal.SIGTERM)
"""
    assert subprocess.run([*container, sys.executable, "-c", program], timeout=60, check=False).returncode == code


def test_run_returns_when_another_thread_closes_the_node(node_of: NodeOf) -> None:
    node, handler = node_of("one"), signal.getsignal(signal.SIGINT)
    closer = threading.Thread(target=node.close)
    closer.start()
    node.run()
    closer.join()
    assert signal.getsignal(signal.SIGINT) is handler


def test_a_call_that_cannot_work_is_rejected_and_leaves_the_node_open(node_of: NodeOf) -> None:
    node = node_of("one")
    with ThreadPoolExecutor() as pool, pytest.raises(Error, match="main thread"):
        pool.submit(node.run).result()
    with pytest.raises(ValueError, match="within"):
        node.run(within=-1)
    assert list(node.members()) == ["one"]
