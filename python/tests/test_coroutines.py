"""Handlers that are `async def`."""

import asyncio
import sys
import threading
import time
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from clusterluck import CallFailed, Cycle, Log, Node, Turn, aio
from clusterluck._servers import THREADS_MAX
from conftest import NodeOf, Run

PATIENCE = 60


@dataclass
class Counter:
    total: int = 0

    async def add(self, n: int) -> int:
        before = self.total
        await asyncio.sleep(0)
        self.total = before + n
        return self.total

    async def loop(self) -> int:
        return id(asyncio.get_running_loop())

    async def fail(self) -> None:
        raise KeyError("no such thing")

    async def exit(self) -> None:
        sys.exit(1)

    async def cancel(self) -> None:
        raise asyncio.CancelledError


@pytest.fixture(scope="module")
def bank(cookie_file: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    folder = tmp_path_factory.mktemp("bank")
    with Node("bank", cookie_file=cookie_file, data_dir=folder, durable="bank", shards=1) as node:
        node.serve("counter", Counter())
        node.serve_keyed("keyed", Counter)
        node.serve_durable("durable", Counter)
        node.wait_for_store(PATIENCE)
        yield node


def test_every_sort_of_server_handles_one_message_at_a_time_in_one_loop(bank: Node, cookie_file: Path) -> None:
    async def main() -> None:
        async with aio.Client(bank.address, cookie_file=cookie_file) as luck:

            async def plain(message: str, value: object = None, *, timeout: float) -> object:
                return await luck.call("counter", message, value, node="bank", timeout=timeout)

            loops = set()
            for call in (plain, luck.keyed("keyed", "ada").call, luck.durable("durable")["ada"].call):
                totals = await asyncio.gather(*(call("add", 1, timeout=PATIENCE) for _ in range(20)))
                assert set(totals) == set(range(1, 21))
                loops.add(await call("loop", timeout=PATIENCE))
            assert len(loops) == 1

    asyncio.run(main())


@pytest.mark.parametrize(("message", "said"), [("fail", "KeyError"), ("exit", "SystemExit"), ("cancel", "cancelled")])
def test_an_exception_fails_only_its_call(bank: Node, message: str, said: str) -> None:
    for server, executed in ((bank.keyed("keyed")[message], "maybe"), (bank.durable("durable")[message], "no")):
        with pytest.raises(CallFailed, match=said) as failed:
            server.call(message, timeout=PATIENCE)
        assert failed.value.executed == executed
        assert server.call("add", 1, timeout=PATIENCE) == 1


def test_a_merge_may_be_a_coroutine(node_of: NodeOf) -> None:
    merged = threading.Event()

    class Summed(Counter):
        async def merge(self, other: Counter) -> Counter:
            merged.set()
            return Summed(self.total + other.total)

    one, two = node_of("one"), node_of("two")
    for node in (one, two):
        node.serve_keyed("sums", Summed)["ada"].add(1)
    two.meet(one.address)
    assert merged.wait(PATIENCE)
    assert one.keyed("sums")["ada"].add(0) == 2


def test_more_handlers_can_wait_than_a_node_has_threads(bank: Node) -> None:
    waiting: list[object] = []
    all_wait = asyncio.Event()

    @dataclass
    class Gate:
        async def enter(self) -> None:
            waiting.append(self)
            if len(waiting) == 2 * THREADS_MAX:
                all_wait.set()
            await all_wait.wait()

    gates = bank.serve_keyed("gates", Gate)
    for number in range(1, 2 * THREADS_MAX):
        gates[str(number)].cast("enter", timeout=PATIENCE)
    gates["0"].call("enter", timeout=PATIENCE)


def test_each_waiting_handler_has_a_thread_for_its_blocking_calls(bank: Node) -> None:
    handlers = 40  # more than asyncio's default executor has threads on any machine
    all_block = threading.Barrier(handlers, timeout=PATIENCE)

    @dataclass
    class Upload:
        async def send(self) -> None:
            await asyncio.to_thread(all_block.wait)

    uploads = bank.serve_keyed("uploads", Upload)
    for number in range(1, handlers):
        uploads[str(number)].cast("send", timeout=PATIENCE)
    uploads["0"].call("send", timeout=PATIENCE)


def test_a_turn_spans_the_tasks_of_its_handler(cookie_file: Path, tmp_path: Path) -> None:
    node = aio.Node("one", cookie_file=cookie_file, data_dir=tmp_path, durable="one", shards=1)
    later: list[asyncio.Task[object]] = []
    has_returned = asyncio.Event()

    @dataclass
    class Diary(Counter):
        lines: Log[str] = field(default_factory=Log)

        async def rewrite(self, turn: Turn) -> None:
            async def write() -> None:
                self.lines = Log()
                self.lines.append("new")

            async def afterwards() -> object:
                await has_returned.wait()
                return await myself.call("add", 1, timeout=PATIENCE)

            myself = node.durable("diaries")[turn.key]
            await asyncio.create_task(write())
            with pytest.raises(Cycle):
                await asyncio.create_task(myself.add(1))
            later.append(asyncio.create_task(afterwards()))

    async def main() -> None:
        async with node:
            node.node.serve_durable("diaries", Diary)
            diaries = node.durable("diaries")
            assert await diaries["ada"].call("loop", timeout=PATIENCE) == id(asyncio.get_running_loop())
            await diaries["ada"].call("rewrite", timeout=PATIENCE)
            assert [row async for row in diaries.rows("ada", "lines")] == [(0, "new")]
            has_returned.set()
            assert await later[0] == 1

    asyncio.run(main())


def test_a_handler_is_cancelled_when_its_turn_ends_or_its_node_closes(
    node_of: NodeOf, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    began, cancelled = threading.Semaphore(0), threading.Semaphore(0)
    threads: list[threading.Thread] = []

    @dataclass
    class Stuck(Counter):
        async def hang(self) -> None:
            self.total = 100
            threads.append(threading.current_thread())
            began.release()
            try:
                await asyncio.Event().wait()
            finally:
                cancelled.release()

    node = node_of("one", data_dir=tmp_path, durable="one", shards=1)
    ada = node.serve_durable("stuck", Stuck, turn_timeout=1)["ada"]
    with pytest.raises(CallFailed):
        ada.call("hang", timeout=PATIENCE)
    assert began.acquire(timeout=PATIENCE)
    assert cancelled.acquire(timeout=PATIENCE)
    assert ada.call("add", 1, timeout=PATIENCE) == 1

    node.serve("stuck", Stuck())
    node.cast("stuck", "hang", node="one")
    assert began.acquire(timeout=PATIENCE)
    node.close(within=0.1)
    assert cancelled.acquire(timeout=PATIENCE)
    threads[0].join(PATIENCE)
    assert not threads[0].is_alive()
    deadline = time.monotonic() + PATIENCE
    while node._servers.threads.began:
        assert time.monotonic() < deadline
        time.sleep(0.01)
    assert "a handler of `hang` failed" not in caplog.text


def test_a_program_may_end_while_a_handler_waits(run: Run) -> None:
    ended = run("""
import asyncio, os, threading
from clusterluck import Node
began = threading.Event()
class Idle:
    async def wait(self):
        await asyncio.to_thread(began.set)
        await asyncio.Event().wait()
node = Node("idle", cookie_file=os.environ["COOKIE"])
node.serve("idle", Idle())
node.cast("idle", "wait", node="idle")
began.wait()
""")
    assert ended.returncode == 0
    assert not any(word in ended.stderr for word in ("Traceback", "Task", "Fatal")), ended.stderr
