"""Python workers for the workflows `chores` and `bills` of the example `beside-python`."""

import asyncio
import contextlib
import itertools
import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest
from pydantic import BaseModel

from clusterluck import Client, Error, Run, RunFailed
from clusterluck.worker import Failure, Task, Unfinished, Worker, WorkerSummary
from rust_store import client as client
from test_rust import RUST
from waiting import PATIENCE, until

pytestmark = pytest.mark.skipif(not RUST.exists(), reason="the Rust side is built by `cargo test --workspace`")

Serve = Callable[..., Worker]
KEYS = map(str, itertools.count())


@pytest.fixture(scope="module")
def ash(cookie_file: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    words = [str(word) for word in (RUST, "tasks", cookie_file, tmp_path_factory.mktemp("ash"))]
    with subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as node:
        assert node.stdout is not None
        yield node.stdout.readline().decode().strip()


@pytest.fixture
def serve(ash: str, client: Client, cookie_file: Path) -> Iterator[Serve]:
    """Starts a worker in this process."""
    with contextlib.ExitStack() as workers:

        def start(function: Callable[..., Any], task: str = "chore", slots: int | None = None) -> Worker:
            worker = Worker(ash, cookie_file=cookie_file, name="snake", within=PATIENCE)
            worker.task(task, slots=slots)(function)
            worker.start()
            workers.callback(worker.drain, 20)
            return worker

        yield start


def chore(client: Client, value: object = None, timeout_ms: int = 600_000) -> Run[Any]:
    run = client.workflows("chores")[next(KEYS)]
    run.start((value, timeout_ms), timeout=PATIENCE)
    return run


def error_of(run: Run[Any]) -> str:
    with pytest.raises(RunFailed) as failed:
        run.result()
    return failed.value.error


def workers(client: Client) -> list[WorkerSummary]:
    tasks = client.queue("task:chore").describe().tasks
    assert tasks is not None
    return tasks.workers


@dataclass
class Bill:
    price: Decimal
    serial: int
    seal: bytes
    lines: dict[int, float]


class Price(BaseModel):
    amount: Decimal


def test_a_value_passes_through_rust_and_python_unchanged(client: Client, serve: Serve) -> None:
    sent = Bill(Decimal("12345678901234567890.10"), 2**64 - 1, b"\0\xff", {7: 0.1 + 0.2})
    seen = []

    def echo(bill: Bill) -> Bill:
        seen.append(bill)
        return bill

    serve(echo, "bill")
    returned = client.workflows("bills", Bill)["exact"].execute(sent)
    assert repr([*seen, returned]) == repr([sent, sent])


def test_an_async_task_takes_a_model_and_emits_progress(client: Client, serve: Serve) -> None:
    async def double(price: Price, task: Task) -> Price:
        await task.emit_async(price)
        return Price(amount=2 * price.amount)

    serve(double)
    run = chore(client, {"amount": "0.10"})
    assert run.result() == {"amount": "0.20"}
    assert [update.value for update in run.progress(Price)] == [Price(amount=Decimal("0.10")), None]
    assert "its input does not fit the worker's function" in error_of(chore(client, {"amount": "much"}))
    assert "currency" in error_of(chore(client, {"amount": "1", "currency": "EUR"}))


@pytest.mark.parametrize(
    ("raised", "text", "attempts", "keys"),
    [
        (OSError("no file \udcff"), "OSError: no file \\udcff", [1, 2], 1),
        (SystemExit(3), "SystemExit: 3", [1, 2], 1),
        (Failure("busy"), "busy", [1, 2], 1),
        (Failure.permanent("corrupt"), "corrupt", [1], 1),
        (Failure.refused("declined"), "declined", [1], 2),
    ],
)
def test_a_failure_decides_the_retries_and_the_key_after_a_resume(
    client: Client, serve: Serve, raised: BaseException, text: str, attempts: list[int], keys: int
) -> None:
    seen = []

    def fail(_: None, task: Task) -> None:
        seen.append(task)
        raise raised

    serve(fail)
    run = chore(client)
    assert text in error_of(run)
    assert [task.attempt for task in seen] == attempts
    assert (seen[0].operation, seen[0].tenant, seen[0].timeout) == ("sweep", "acme", 600)
    run.resume(timeout=PATIENCE)
    assert text in error_of(run)
    assert len({task.idempotency_key for task in seen}) == keys


def test_a_failure_can_set_the_time_of_its_retry(client: Client, serve: Serve) -> None:
    def limited(_: None) -> None:
        raise Failure("rate limited", retry_after=3_600)

    serve(limited)
    run = chore(client)
    (step,) = until(lambda: [step for step in run.describe().pending.values() if step.last_error])
    assert step.due == pytest.approx(time.time() + 3_600, abs=PATIENCE)


@pytest.mark.parametrize("wrong", ["type", "size", "surrogate", "progress", "large progress"])
def test_a_value_that_cannot_be_recorded_fails_without_a_retry(client: Client, serve: Serve, wrong: str) -> None:
    values: dict[str, Any] = {"type": 5, "size": "x" * (16 << 20), "surrogate": "\udcff", "progress": object()}
    values["large progress"] = "x" * 300_000
    attempts = []

    def produce(_: None, task: Task) -> str:
        attempts.append(task.attempt)
        value: str = values[wrong]
        if "progress" in wrong:
            task.emit(value)
            return ""
        return value

    serve(produce)
    assert ("over the limit" if wrong == "size" else "cannot be recorded") in error_of(chore(client))
    assert attempts == [1]


@pytest.mark.parametrize("is_async", [False, True])
def test_a_cancelled_run_waits_until_its_task_has_stopped(client: Client, serve: Serve, is_async: bool) -> None:
    begun, stopping, may_end = threading.Event(), threading.Event(), threading.Event()

    def blocking(_: None, task: Task) -> None:
        try:
            begun.set()
            until(task.check)
        finally:
            stopping.set()
            may_end.wait()

    async def waiting(_: None) -> None:
        try:
            begun.set()
            await asyncio.Event().wait()
        finally:
            stopping.set()
            await asyncio.to_thread(may_end.wait)

    serve(waiting if is_async else blocking)
    run = chore(client)
    assert begun.wait(PATIENCE)
    assert run.describe().pending["sweep"].worker == "snake"
    run.cancel(timeout=PATIENCE)
    assert stopping.wait(PATIENCE)
    summary = run.describe()
    assert (summary.stopping, summary.ended) == (1, None)
    may_end.set()
    assert "cancelled" in error_of(run)
    assert "50ms" in error_of(chore(client, timeout_ms=50))


def test_an_attempt_ends_only_after_the_thread_that_it_awaited(client: Client, serve: Serve) -> None:
    begun, cancelled, may_end = threading.Event(), threading.Event(), threading.Event()

    def block() -> None:
        begun.set()
        may_end.wait()

    async def infer(value: str) -> None:
        if value == "long":
            try:
                await asyncio.to_thread(block)
            finally:
                cancelled.set()

    serve(infer, slots=2)
    run = chore(client, "long")
    assert begun.wait(PATIENCE)
    run.cancel(timeout=PATIENCE)
    assert cancelled.wait(PATIENCE)
    chore(client, "short").result()  # an outcome of the first would have arrived by now
    stopping = run.describe().stopping
    may_end.set()
    assert stopping == 1
    assert "cancelled" in error_of(run)


def test_a_process_and_its_children_end_with_their_attempt(client: Client, serve: Serve) -> None:
    started: list[Any] = []

    def encode(_: None, task: Task) -> None:
        started.append(task.spawn(["sh", "-c", "sleep 3600 & echo begun; wait"], stdout=subprocess.PIPE))
        started[0].wait()

    serve(encode)
    run = chore(client)
    until(lambda: started)
    with started[0].stdout as output:
        assert output.readline() == b"begun\n"
        run.cancel(timeout=PATIENCE)
        assert "cancelled" in error_of(run)
        assert started[0].returncode == -signal.SIGKILL
        assert output.read() == b""  # `sleep` has closed it too


def test_a_retry_reads_its_checkpoint_and_reaches_the_store(client: Client, serve: Serve) -> None:
    def resume(_: None, task: Task) -> str:
        price = task.checkpoint(Price)
        if price is None:
            task.emit(Price(amount=Decimal("1.10")))
            raise Failure("down")
        return f"{price.amount} after {workers(task.client)[0].failed} failure"

    serve(resume)
    assert chore(client).result() == "1.10 after 1 failure"


def test_a_large_result_is_recorded(client: Client, serve: Serve) -> None:
    serve(lambda _: "x" * 2_000_000)
    run = chore(client)
    until(lambda: run.describe().reason)  # the run itself may not return as much
    assert "its result cannot be recorded" in str(run.describe().reason)
    run.terminate(timeout=PATIENCE)


def test_slots_limit_the_tasks_and_a_drain_without_time_returns_them(client: Client, serve: Serve) -> None:
    begun = []

    def endless(_: None, task: Task) -> None:
        begun.append(task.run)
        until(task.check)

    first = serve(endless, slots=2)
    runs = [chore(client) for _ in range(3)]
    until(lambda: len(begun) == 2 and first.client.queue("task:chore").describe().waiting == 1)
    with pytest.raises(Unfinished, match="interrupted 2 of"):
        first.drain(0)
    serve(lambda _, task: task.attempt)
    assert [run.result() for run in runs] == [1, 1, 1]


def test_mistakes_are_named_before_a_task_is_taken(serve: Serve, ash: str, cookie_file: Path) -> None:
    def swapped(task: Task, value: int) -> None: ...
    def unreadable(path: Path) -> None: ...

    worker = Worker(ash, cookie_file=cookie_file)
    with pytest.raises(ValueError, match="has no tasks"):
        worker.start()
    with pytest.raises(TypeError, match="must take its input"):
        worker.task("chore")(swapped)
    with pytest.raises(TypeError, match="the input of `chore`: a Path cannot be read"):
        worker.task("chore")(unreadable)
    with pytest.raises(ValueError, match="expected 1 to 512"):
        worker.task("chore", slots=-1)(lambda _: None)
    worker.task("chore")(lambda _: None)
    with pytest.raises(ValueError, match="two functions"):
        worker.task("chore")(lambda _: None)
    with pytest.raises(ValueError, match="needs a name"):
        serve(lambda _: None, "a/b")
    with pytest.raises(Error, match="has started"):
        serve(lambda _: None).task("late")(lambda _: None)
    with pytest.raises(ValueError, match="retry_after"):
        Failure("busy", retry_after=float("nan"))


@pytest.mark.slow
def test_an_undeclared_task_is_logged(serve: Serve, caplog: pytest.LogCaptureFixture) -> None:
    serve(lambda _: None, "misspelt")
    until(lambda: 'task="misspelt"' in caplog.text)


def test_importing_everything_shadows_no_name_of_an_older_program() -> None:
    names: dict[str, object] = {}
    exec("from clusterluck import *", names)
    assert not names.keys() & {"Failure", "Task", "Worker", "worker"}


PROGRAM = """
import ctypes, multiprocessing, time
from clusterluck.worker import Worker

worker = Worker.from_env(name="program", within=90)

@worker.task("chore")
def chore(how):
    if how == "hold the GIL":
        libc = ctypes.PyDLL(None)  # its calls do not release the GIL
        libc.system(b"echo begun; read line")
        return "held"
    if how == "fork":
        child = multiprocessing.get_context("fork").Process(target=time.sleep, args=[60])
        child.start()
        child.terminate()
        child.join()
        return child.exitcode
    print("begun", flush=True)
    time.sleep(600)

worker.run()
"""


@pytest.fixture
def program(ash: str, client: Client, cookie_file: Path) -> Iterator[subprocess.Popen[str]]:
    """A worker in a process of its own."""
    env = {"CLUSTERLUCK_MEET": ash, "CLUSTERLUCK_COOKIE": cookie_file.read_text()}
    env |= {name: value for name, value in os.environ.items() if not name.startswith("CLUSTERLUCK")}
    pipe = subprocess.PIPE
    words = [sys.executable, "-c", PROGRAM]
    with subprocess.Popen(words, env=env, stdin=pipe, stdout=pipe, stderr=pipe, text=True) as process:
        yield process
        process.kill()


def is_draining(client: Client) -> bool:
    return any(worker.name == "program" and worker.is_draining for worker in workers(client))


@pytest.mark.slow
def test_heartbeats_and_the_drain_need_no_gil(client: Client, program: subprocess.Popen[str]) -> None:
    run = chore(client, "hold the GIL")
    assert program.stdout is not None
    assert program.stdout.readline() == "begun\n"
    time.sleep(14)  # a silent worker is lost after 10 s
    program.terminate()
    until(lambda: is_draining(client))
    step = run.describe().pending["sweep"]
    assert (step.worker, step.lost_attempts) == ("program", 0)
    program.communicate("\n")
    assert (program.returncode, run.result()) == (0, "held")


def test_a_signal_to_a_forked_child_ends_only_the_child(client: Client, program: subprocess.Popen[str]) -> None:
    assert [chore(client, "fork").result() for _ in range(3)] == [-signal.SIGTERM] * 3
    assert not is_draining(client)
    program.send_signal(signal.SIGINT)
    assert program.wait() == 0


def test_a_second_signal_ends_a_worker_whose_task_does_not_stop(client: Client, program: subprocess.Popen[str]) -> None:
    run = chore(client, "sleep")
    assert program.stdout is not None
    assert program.stdout.readline() == "begun\n"
    program.terminate()
    until(lambda: is_draining(client))
    time.sleep(1)  # signals in quick succession count as one
    program.terminate()
    assert "the worker has interrupted 1 of its tasks" in program.communicate()[1]
    assert program.returncode == 1
    run.terminate(timeout=PATIENCE)
