"""The threads, pools, groups and processes that a task's function uses."""

import asyncio
import contextlib
import multiprocessing.pool
import os
import queue
import sys
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import pytest

from clusterluck import Client
from clusterluck.worker import Failure, Stopped, Task
from rust_store import client as client
from test_rust import RUST
from test_tasks import Serve, chore, error_of
from test_tasks import ash as ash
from test_tasks import serve as serve
from waiting import PATIENCE, until

pytestmark = pytest.mark.skipif(not RUST.exists(), reason="the Rust side is built by `cargo test --workspace`")

SLOTS = 40
"""More than asyncio's default executor has threads on any machine."""

Job = Callable[[int], object]


@pytest.mark.slow
def test_each_slot_has_threads(client: Client, serve: Serve) -> None:
    all_block = threading.Barrier(2 * SLOTS, timeout=PATIENCE)

    async def upload(_: None) -> None:
        await asyncio.gather(asyncio.to_thread(all_block.wait), asyncio.to_thread(all_block.wait))

    serve(upload, slots=SLOTS)
    for run in [chore(client) for _ in range(SLOTS)]:
        run.result()


def test_many_blocking_calls_delay_no_other_attempt_no_lookup_and_no_progress(client: Client, serve: Serve) -> None:
    has_emitted, may_end = threading.Event(), threading.Event()
    threads = set()

    def block() -> bool:
        threads.add(threading.get_ident())
        return may_end.wait(PATIENCE)

    async def upload(count: int, task: Task) -> bool:
        if count == 0:
            await asyncio.to_thread(may_end.set)
            return True
        loop = asyncio.get_running_loop()
        calls = [loop.run_in_executor(None, block) for _ in range(count)]
        await loop.getaddrinfo("127.0.0.1", None)
        await task.emit_async("begun")
        has_emitted.set()
        return all(await asyncio.gather(*calls))

    serve(upload, slots=2)
    run = chore(client, 100)
    assert has_emitted.wait(PATIENCE)
    assert chore(client, 0).result()
    assert run.result()
    assert len(threads) <= 32


def in_thread_pool(job: Job) -> None:
    with multiprocessing.pool.ThreadPool(2) as pool:
        pool.map_async(job, range(30)).get(PATIENCE)


def in_executor(job: Job) -> None:
    with ThreadPoolExecutor(2) as pool:
        list(pool.map(job, range(30)))


def in_own_pool(job: Job) -> None:
    errors = queue.SimpleQueue[Exception]()

    def work() -> None:
        for number in range(30):
            try:
                job(number)
            except Exception as error:
                errors.put(error)

    threading.Thread(target=work).start()
    of_all_jobs = [errors.get(timeout=PATIENCE) for _ in range(30)]
    raise of_all_jobs[0]


def in_this_thread(job: Job) -> None:
    job(0)


@pytest.mark.parametrize(
    ("execute", "is_exception"),
    [(in_thread_pool, True), (in_own_pool, True), (in_executor, False), (in_this_thread, False)],
)
def test_a_pool_passes_the_stop_to_the_function(
    client: Client, serve: Serve, execute: Callable[[Job], None], is_exception: bool
) -> None:
    begun = threading.Event()
    raised: list[BaseException] = []

    def encode(_: None, task: Task) -> None:
        begun.set()
        try:
            execute(lambda _: until(task.check))
        except BaseException as error:
            raised.append(error)
            raise

    serve(encode)
    run = chore(client)
    assert begun.wait(PATIENCE)
    run.cancel(timeout=PATIENCE)
    assert "cancelled" in error_of(run)
    assert isinstance(raised[0], Stopped)
    assert isinstance(raised[0], Exception) == is_exception


def test_a_stop_passes_through_the_handlers_of_a_coroutine(client: Client, serve: Serve) -> None:
    begun = threading.Event()
    raised: list[BaseException] = []

    async def encode(_: None, task: Task) -> None:
        begun.set()
        with contextlib.suppress(asyncio.CancelledError):
            await asyncio.Event().wait()
        try:
            task.check()
        except Stopped as error:
            raised.append(error)
            raise

    serve(encode)
    run = chore(client)
    assert begun.wait(PATIENCE)
    run.cancel(timeout=PATIENCE)
    assert "cancelled" in error_of(run)
    assert not isinstance(raised[0], Exception)


async def raise_in_group(errors: list[Exception]) -> None:
    """Raises all of them, in a group inside another."""
    if sys.version_info < (3, 11):
        raise NotImplementedError

    async def fail(error: Exception) -> None:
        raise error

    async with asyncio.TaskGroup(), asyncio.TaskGroup() as group:
        for error in errors:
            group.create_task(fail(error))


needs_groups = pytest.mark.skipif(sys.version_info < (3, 11), reason="`TaskGroup` is new in Python 3.11")


@needs_groups
@pytest.mark.parametrize(
    ("raised", "text", "attempts", "keys"),
    [
        ([OSError("no file")], "OSError: no file", [1, 2], 1),
        ([Failure("busy"), Failure("busy"), OSError("no file")], "busy; OSError: no file", [1, 2], 1),
        ([Failure.permanent("corrupt")], "corrupt", [1], 1),
        ([Failure("busy", retry_after=3_600), Failure.permanent("corrupt")], "corrupt; busy", [1], 1),
        ([Failure.refused("declined"), Failure.refused("expired")], "declined; expired", [1], 2),
        ([Failure.refused("declined"), OSError("no file")], "declined; OSError: no file", [1], 1),
    ],
)
def test_a_failure_in_a_group_keeps_its_meaning(
    client: Client, serve: Serve, raised: list[Exception], text: str, attempts: list[int], keys: int
) -> None:
    seen = []

    async def fail(_: None, task: Task) -> None:
        seen.append(task)
        await raise_in_group(raised)

    serve(fail)
    run = chore(client)
    assert text in error_of(run)
    assert [task.attempt for task in seen] == attempts
    run.resume(timeout=PATIENCE)
    assert text in error_of(run)
    assert len({task.idempotency_key for task in seen}) == keys


@needs_groups
def test_a_group_is_retried_after_its_longest_delay(client: Client, serve: Serve) -> None:
    async def limited(_: None) -> None:
        await raise_in_group([Failure("busy", retry_after=600), OSError(), Failure("limited", retry_after=3_600)])

    serve(limited)
    run = chore(client)
    (step,) = until(lambda: [step for step in run.describe().pending.values() if step.last_error])
    assert step.due is not None
    assert step.due - step.began == pytest.approx(3_600, abs=PATIENCE)


@pytest.mark.parametrize("options", [{}, {"start_new_session": False}, {"process_group": 0}])
def test_a_process_has_its_own_session(client: Client, serve: Serve, options: dict[str, object]) -> None:
    def encode(_: None, task: Task) -> bool:
        process = task.spawn(["sleep", "3600"], **options)
        return os.getsid(process.pid) == process.pid

    serve(encode)
    assert chore(client).result()
