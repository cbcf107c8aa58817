"""A handler that hangs, fails or is slow delays only its own key."""

import asyncio
import threading
import uuid
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest

from clusterluck import CallFailed, Cycle, Durable, Error, Node, Retry, Turn, aio
from clusterluck._hosting import RUNS_MAX
from clusterluck._servers import THREADS_MAX
from conftest import NodeOf
from test_durable import PATIENCE, SCRIPTS, Account, read, script, until


class Hang:
    """A handler that changes its state, and then hangs until the test releases it."""

    def __init__(self) -> None:
        self.turns: list[Turn] = []
        self.release = threading.Event()

    def __call__(self, account: Account, turn: Turn) -> None:
        account.cents += 100
        self.turns.append(turn)
        self.release.wait()


@pytest.fixture
def hang() -> Iterator[Hang]:
    SCRIPTS["hang"] = hang = Hang()
    yield hang
    hang.release.set()


@pytest.fixture
def node(node_of: NodeOf, tmp_path: Path) -> Node:
    node = node_of("one", data_dir=tmp_path, durable="one", shards=1)
    node.wait_for_store(PATIENCE)
    return node


def native_threads() -> int:
    """The threads that Python has not started, on Linux. The runtime adds one for each worker that blocks."""
    return len(list(Path("/proc/self/task").glob("*"))) - threading.active_count()


@pytest.mark.slow
def test_five_thousand_due_reminders_all_run_and_block_no_worker(node: Node) -> None:
    keys, names = range(1_250), "abcd"  # more keys than the queue of handlers holds
    ran: list[tuple[str, str]] = []

    @dataclass
    class Job:
        def start(self, turn: Turn) -> None:
            for key in keys:
                turn.send("jobs", str(key), "arm")

        def arm(self, turn: Turn) -> None:
            for name in names:
                turn.remind_at(name, 0, "tick", name)

        def tick(self, turn: Turn, name: str) -> None:
            turn.remind(name, 3_600, "tick", name)
            ran.append((turn.key, name))

    threads = [native_threads()]

    def more_ran() -> bool:
        threads.append(native_threads())
        return len(ran) > seen

    node.serve_durable("jobs", Job)["starter"].call("start", timeout=PATIENCE)
    while (seen := len(ran)) < 5_000:  # only a stall fails, and not a slow machine
        until(more_ran)
    assert len(ran) == len(set(ran)) == 5_000
    assert max(threads) < threads[0] + THREADS_MAX


def test_a_turn_over_its_time_limit_changes_nothing(node: Node, hang: Hang) -> None:
    accounts, late = node.serve_durable("accounts", Account, turn_timeout=0.5), list[Exception]()

    def overrun(account: Account, turn: Turn) -> None:
        hang(account, turn)
        account.note("late")
        effects: list[Callable[[], object]] = [turn.delete, lambda: accounts["other"].deposit(1)]
        for effect in effects:
            with pytest.raises(Error, match="has ended") as failed:
                effect()
            late.append(failed.value)

    with pytest.raises(CallFailed, match="time limit of 500ms") as failed:
        script(accounts, "ada", overrun)
    assert failed.value.executed == "no"
    assert hang.turns[0].has_ended
    assert accounts["ada"].call("deposit", 1, timeout=PATIENCE) == 1
    hang.release.set()
    until(lambda: len(late) == 2)
    assert [read(accounts, "ada"), read(accounts, "other")] == [Account(1), Account(0)]


def test_an_operator_ends_a_turn(node: Node, hang: Hang) -> None:
    accounts = node.serve_durable("accounts", Account)
    assert not accounts.end_turn("ada")
    with ThreadPoolExecutor(1) as pool:
        call = pool.submit(accounts["ada"].call, "script", "hang", timeout=PATIENCE)
        until(lambda: hang.turns)
        assert not hang.turns[0].has_ended
        assert accounts.end_turn("ada")
        assert isinstance(call.exception(), CallFailed)
    assert hang.turns[0].has_ended
    hang.release.set()
    assert read(accounts, "ada") == Account(0)


def test_retries_of_a_handler_that_hangs_take_few_threads(node: Node, hang: Hang) -> None:
    accounts = node.serve_durable("accounts", Account)
    with ThreadPoolExecutor(1) as pool:
        for runs in range(RUNS_MAX):
            call = pool.submit(accounts["ada"].call, "script", "hang", timeout=PATIENCE)
            until(lambda: len(hang.turns) > runs)  # noqa: B023
            accounts.end_turn("ada")
            assert call.exception()
    with pytest.raises(CallFailed, match="`script` still hangs"):
        accounts["ada"].call("script", "hang", timeout=PATIENCE)
    assert read(accounts, "ada") == Account(0)
    assert script(accounts, "bob", lambda account, turn: 1) == 1


def test_handlers_that_hang_in_all_threads_fail_no_other_turn(node: Node, hang: Hang) -> None:
    accounts, brief = node.serve_durable("accounts", Account), node.serve_durable("brief", Account, turn_timeout=0.5)

    def start(account: Account, turn: Turn) -> None:
        for key in range(THREADS_MAX):
            turn.send("accounts", str(key), "script", "hang")

    script(accounts, "starter", start)
    until(lambda: len(hang.turns) == THREADS_MAX)
    # It waits for a thread for longer than its time limit.
    assert brief["ada"].call("deposit", 1, timeout=PATIENCE) == 1
    assert not any(turn.has_ended for turn in hang.turns)


def test_a_request_that_a_handler_makes_changes_nothing(node: Node) -> None:
    @dataclass
    class Badge:
        token: str = field(default_factory=lambda: uuid.uuid4().hex)

        def show(self) -> str:
            return self.token

    accounts, badges = node.serve_durable("accounts", Account), node.serve_durable("badges", Badge)
    flags = node.registers("flags", int)
    changes: list[Callable[[], object]] = [
        lambda: accounts["bob"].call("deposit", 1),
        lambda: accounts["bob"].cast("deposit", 1),
        lambda: accounts.delete("bob"),
        lambda: node.atomically([accounts.part("bob").call("deposit", 1)]),
        lambda: flags.set("a", 1),
    ]

    def attempt(account: Account, turn: Turn) -> str:
        for change in changes:
            with pytest.raises(CallFailed, match=r"turn\.send"):
                change()
        # A read may store a random default.
        return str(badges["ada"].call("show", timeout=PATIENCE))

    accounts["bob"].call("deposit", 5, timeout=PATIENCE)
    assert script(accounts, "ada", attempt) == badges["ada"].call("show")
    assert (read(accounts, "bob").cents, flags.get("a").value) == (5, None)


def test_a_call_that_would_wait_for_itself_fails_at_once(node: Node) -> None:
    accounts = node.serve_durable("accounts", Account)

    def is_cycle(send: Callable[[], object]) -> bool:
        with pytest.raises(Cycle) as cycle:
            send()
        return cycle.value.executed == "no"

    assert script(accounts, "ada", lambda account, turn: is_cycle(lambda: read(accounts, "ada")))
    SCRIPTS["back"] = lambda account, turn: is_cycle(lambda: read(accounts, "ada"))
    assert script(accounts, "ada", lambda account, turn: accounts["bob"].call("script", "back", timeout=PATIENCE))
    assert script(accounts, "bob", lambda account, turn: read(accounts, "ada").cents) == 0


def failing_cast(accounts: Durable, key: str) -> list[str]:
    """Casts a message that fails until the returned list of its attempts has "fixed" in it."""
    attempts: list[str] = []

    def attempt(account: Account, turn: Turn) -> None:
        attempts.append("attempt")
        account.note(attempts[attempts.index("fixed")])

    SCRIPTS[key] = attempt
    accounts[key].cast("script", key, timeout=PATIENCE)
    until(lambda: attempts)
    read(accounts, key)  # after the failed turn
    return attempts


def test_a_fixed_handler_is_retried_on_request(node: Node, cookie_file: Path) -> None:
    accounts = node.serve_durable("accounts", Account, retry=Retry(first=3_600, longest=3_600))
    for key in ("ada", "bob", "eve"):
        failing_cast(accounts, key).append("fixed")
    assert accounts.retry_failing("ada") == 1
    until(lambda: read(accounts, "ada").log == ["fixed"])
    assert accounts.discard_failing("eve") == 1

    async def main() -> None:
        async with aio.Client(node.address, cookie_file=cookie_file) as luck:
            accounts = luck.durable("accounts")
            assert not await accounts.end_turn("eve")
            assert await accounts.discard_failing("eve") == 0
            assert await accounts.retry_failing() == 1

    asyncio.run(main())
    until(lambda: read(accounts, "bob").log == ["fixed"])


def test_a_message_that_keeps_failing_is_set_aside(node: Node) -> None:
    accounts = node.serve_durable("accounts", Account, retry=Retry(first=0.001, longest=0.001, set_aside_after=3))
    attempts = failing_cast(accounts, "ada")
    accounts["ada"].cast("note", "next")
    until(lambda: read(accounts, "ada").log == ["next"])
    assert len(attempts) == 3
    attempts.append("fixed")
    assert accounts.retry_failing("ada") == 1
    until(lambda: read(accounts, "ada").log == ["next", "fixed"])


@pytest.mark.parametrize("seconds", [0, -1, float("nan")])
def test_a_time_that_is_not_positive_is_named(node: Node, seconds: float) -> None:
    with pytest.raises(ValueError, match="`turn_timeout`"):
        node.serve_durable("accounts", Account, turn_timeout=seconds)
    with pytest.raises(ValueError, match="`first`"):
        Retry(first=seconds)


def test_a_slow_merge_delays_no_other_key(node_of: NodeOf) -> None:
    merging, release = threading.Event(), threading.Event()

    @dataclass
    class Tally:
        total: int = 0

        def add(self) -> int:
            self.total += 1
            return self.total

        def merge(self, other: Any) -> Any:
            merging.set()
            release.wait()
            return Tally(self.total + other.total)

    one, two = node_of("one"), node_of("two")
    for node in (one, two):
        node.serve_keyed("tallies", Tally)["ada"].add()
    two.meet(one.address)
    assert merging.wait(PATIENCE)
    (owner,) = (node for node in (one, two) if one.owners("ada") == [node.id])
    other = next(key for key in map(str, range(100)) if owner.owners(key) == [owner.id])
    assert owner.keyed("tallies")[other].add() == 1
    release.set()
    assert owner.keyed("tallies")["ada"].add() == 3
