"""Durable servers in Python: a turn commits all of its effects, or none."""

import asyncio
import contextlib
import os
import queue
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from datetime import datetime, timezone
from pathlib import Path
from typing import Any

import pytest

from clusterluck import CallFailed, CallTimeout, Client, Durable, Error, Node, Register, Turn, aio
from clusterluck._values import Encoded
from conftest import NodeOf
from deploying import serve_accepted

PATIENCE = 60


@dataclass
class Account:
    cents: int = 0
    log: list[str] = field(default_factory=list)

    def deposit(self, cents: int) -> int:
        self.cents += cents
        return self.cents

    def pay(self, turn: Turn, to: str, cents: int = 1) -> int:
        self.cents -= cents
        turn.send("accounts", to, "deposit", cents)
        return self.cents

    def note(self, text: str) -> None:
        self.log.append(text)

    def echo(self, value: Any) -> Any:
        return value

    def read(self) -> "Account":
        return self

    def script(self, turn: Turn, name: str) -> object:
        """Runs what a test has put into `SCRIPTS`."""
        return SCRIPTS[name](self, turn)


SCRIPTS: dict[str, Callable[[Account, Turn], object]] = {}


@pytest.fixture(scope="module")
def bank(cookie_file: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    with Node(
        "bank", cookie_file=cookie_file, data_dir=tmp_path_factory.mktemp("bank"), durable="bank", shards=2
    ) as node:
        node.serve_durable("accounts", Account)
        node.wait_for_store(PATIENCE)
        yield node


@pytest.fixture
def accounts(bank: Node, cookie_file: Path) -> Iterator[Durable]:
    with Client(bank.address, cookie_file=cookie_file) as luck:
        yield luck.durable("accounts")


def script(accounts: Durable, key: str, body: Callable[[Account, Turn], object]) -> Any:
    SCRIPTS[key] = body
    return accounts[key].call("script", key, timeout=PATIENCE)


def read(accounts: Durable, key: str) -> Account:
    return accounts[key].call("read", reply=Account, timeout=PATIENCE)


def until(holds: Callable[[], object]) -> None:
    deadline = time.monotonic() + PATIENCE
    while not holds():
        assert time.monotonic() < deadline
        time.sleep(0.01)


def test_arguments_go_by_position_or_by_name(accounts: Durable) -> None:
    ada = accounts["arguments"]
    assert [ada.deposit(2), ada.deposit(cents=3), ada.call("deposit", [4])] == [2, 5, 9]
    assert [ada.pay("x", 2), ada.pay(cents=2, to="x"), ada.pay("x")] == [7, 5, 4]
    assert [ada.echo(value={"a": 1}), ada.call("echo", {"a": 1}), ada.echo([1])] == [{"a": 1}, {"a": 1}, [1]]
    with pytest.raises(TypeError, match="all by position"):
        ada.pay("x", cents=2)
    until(lambda: read(accounts, "x").cents == 5)


def test_an_idempotency_key_takes_effect_once(accounts: Durable) -> None:
    ada = accounts["once"]
    assert [ada.call("deposit", 2, idempotency_key="a") for _ in range(2)] == [2, 2]
    with pytest.raises(CallFailed, match="different message"):
        ada.call("deposit", 3, idempotency_key="a")
    for _ in range(2):
        ada.cast("deposit", 10, idempotency_key="b")
    ada.cast("note", "last")
    until(lambda: read(accounts, "once").log)
    assert read(accounts, "once").cents == 12


def test_an_idempotency_key_accepts_another_spelling_of_its_message(accounts: Durable) -> None:
    ada = accounts["spelling"]
    spellings = [{"to": "é", "cents": 2}, {"cents": 2, "to": "é"}, Encoded(' { "to":"\\u00e9" ,"cents": 2 } ')]
    assert [ada.call("pay", value, idempotency_key="a") for value in spellings] == [-2, -2, -2]
    for value in spellings:
        ada.cast("pay", value, idempotency_key="b")
    ada.cast("note", "last")
    until(lambda: read(accounts, "spelling").log)
    assert read(accounts, "spelling").cents == -4


def test_keys_are_listed_in_order_and_reading_creates_none(accounts: Durable) -> None:
    keys = [f"list/{number:03}" for number in range(70)]
    with ThreadPoolExecutor(8) as pool:
        assert set(pool.map(lambda key: accounts[key].call("deposit", 1, timeout=PATIENCE), reversed(keys))) == {1}
    read(accounts, "list/unchanged")
    assert list(accounts.keys("list/")) == keys
    assert list(accounts.keys("list/", after="list/067")) == keys[68:]
    script(accounts, keys[0], lambda account, turn: turn.delete())
    assert list(accounts.keys("list/")) == keys[1:]


def set_field(account: Account, value: Any) -> None:
    account.cents = value


@pytest.mark.parametrize(
    ("fail", "reason"),
    [
        (lambda account, turn: 1 / 0, "ZeroDivisionError"),
        (lambda account, turn: object(), "cannot be written in JSON"),
        (lambda account, turn: set_field(account, "many"), "does not match the types of Account"),
        (lambda account, turn: account.note("x" * 2**20), "over the limit"),
        (lambda account, turn: turn.remind_cron("n", "0 25 * * *", "note", ""), "invalid cron expression"),
        (lambda account, turn: turn.remind_cron("n", "* * * * *", "note", "", zone="Moon"), "unknown time zone"),
        (lambda account, turn: turn.remind("n", float("nan"), "note", ""), "finite number"),
        (lambda account, turn: turn.remind_every("n", 0, "note", ""), "positive number"),
        (lambda account, turn: turn.remind("n", 1, "notes", ""), "there is no handler `notes`"),
        (lambda account, turn: turn.send("accounts", "bob", "note", 1), "expected str"),
        (lambda account, turn: turn.send("acounts", "bob", "note", ""), "no durable kind `acounts`"),
        (lambda account, turn: turn.send("accounts", "", "note", ""), "a key of 0 bytes"),
    ],
)
def test_a_turn_that_fails_commits_nothing(
    bank: Node, accounts: Durable, fail: Callable[[Account, Turn], object], reason: str
) -> None:
    key, other = f"fails {reason}", f"other {reason}"

    def body(account: Account, turn: Turn) -> object:
        account.cents += 1
        turn.remind("early", 0, "note", "failed")
        turn.send("accounts", other, "note", "failed")
        return fail(account, turn)

    with pytest.raises(CallFailed, match=reason) as failed:
        script(accounts, key, body)
    assert failed.value.executed == "no"

    # Effects of the failed turn would arrive before these.
    def later(account: Account, turn: Turn) -> None:
        turn.remind("late", 0.01, "note", "committed")
        turn.send("accounts", other, "note", "committed")

    script(accounts, key, later)
    until(lambda: read(accounts, key).log and read(accounts, other).log)
    assert read(accounts, key) == read(accounts, other) == Account(0, ["committed"])


def test_only_a_committed_turn_publishes_and_writes_registers(bank: Node, accounts: Durable) -> None:
    heard: queue.Queue[str] = queue.Queue()

    class Listener:
        def hear(self, text: str) -> None:
            heard.put(text)

    def announce(turn: Turn, text: str) -> None:
        turn.publish("news", "hear", text)
        turn.set_register("last", "news", text)

    def fail(account: Account, turn: Turn) -> None:
        announce(turn, "failed")
        raise KeyError

    bank.serve("listener", Listener(), groups="news")
    changes = bank.registers("last", str).watch()
    with pytest.raises(CallFailed, match="KeyError"):
        script(accounts, "news", fail)
    script(accounts, "news", lambda account, turn: announce(turn, "committed"))
    script(accounts, "news", lambda account, turn: turn.remove_register("last", "news"))
    assert heard.get(timeout=PATIENCE) == "committed"
    written, removed = next(changes), next(changes)
    assert isinstance(written, Register)
    assert (written.value, removed) == ("committed", Register("news", None, 0))


def test_a_cast_that_no_handler_can_read_is_rejected_and_blocks_nothing(accounts: Durable) -> None:
    for message, value in [("depost", 1), ("deposit", "one")]:
        with pytest.raises(CallFailed, match="cannot be read") as failed:
            accounts["typo"].cast(message, value)
        assert failed.value.executed == "no"
    accounts["typo"].cast("deposit", 1)
    until(lambda: read(accounts, "typo").cents == 1)


def test_a_reminder_at_a_naive_time_is_rejected() -> None:
    with pytest.raises(ValueError, match="give it a `tzinfo`"):
        Turn("ada", "accounts", {}).remind_at("due", datetime(2030, 1, 1), "note")


def test_reminders_fire_once_or_repeat_until_they_are_cancelled(accounts: Durable) -> None:
    def start(account: Account, turn: Turn) -> None:
        turn.remind("once", 0, "note", "replaced")
        turn.remind("once", 0.01, "note", "once")
        turn.remind_at("past", datetime(2020, 1, 1, tzinfo=timezone.utc), "note", "past")
        turn.remind("never", 0, "note", "cancelled")
        turn.cancel_reminder("never")
        turn.remind_every("often", 0.05, "note", "interval")
        turn.remind_cron("each second", "* * * * * *", "note", "cron")

    def stop(account: Account, turn: Turn) -> object:
        turn.cancel_reminder("often")
        turn.cancel_reminder("each second")
        turn.remind("end", 1.1, "note", "end")
        return account.log

    script(accounts, "timers", start)
    until(lambda: all(read(accounts, "timers").log.count(text) >= 2 for text in ("interval", "cron")))
    log = script(accounts, "timers", stop)
    assert sorted(text for text in log if text not in ("interval", "cron")) == ["once", "past"]
    until(lambda: "end" in read(accounts, "timers").log)
    assert read(accounts, "timers").log == [*log, "end"]


def test_a_turn_that_has_ended_accepts_no_effect(accounts: Durable) -> None:
    kept: list[Turn] = []
    script(accounts, "kept", lambda account, turn: kept.append(turn))
    with pytest.raises(Error, match="has ended"):
        kept[0].cancel_reminder("any")


def test_a_call_that_times_out_may_still_take_effect(accounts: Durable) -> None:
    release = threading.Event()
    SCRIPTS["slow"] = lambda account, turn: (release.wait(), account.deposit(1))[1]
    with pytest.raises(CallTimeout) as failed:
        accounts["slow"].call("script", "slow", idempotency_key="slow", timeout=1)
    release.set()
    assert failed.value.executed == "maybe"
    assert accounts["slow"].call("script", "slow", idempotency_key="slow", timeout=PATIENCE) == 1


def test_asyncio_calls_durable_and_keyed_servers(bank: Node, cookie_file: Path) -> None:
    @dataclass
    class Tally:
        total: int = 0

        def add(self, n: int) -> int:
            self.total += n
            return self.total

    async def main() -> None:
        async with aio.Client(bank.address, cookie_file=cookie_file) as luck:
            await luck.wait_for_store(PATIENCE)
            accounts = luck.durable("accounts")
            totals = await asyncio.gather(*(accounts["aio"].call("deposit", 1, timeout=PATIENCE) for _ in range(50)))
            assert sorted(totals) == list(range(1, 51))
            assert await accounts["aio"].deposit(cents=2) == 52
            await accounts["aio"].cast("note", "cast")
            assert [key async for key in accounts.keys("aio")] == ["aio"]
            assert await luck.keyed("tallies")["ada"].add(n=3) == 5

    assert bank.serve_keyed("tallies", Tally)["ada"].add(2) == 2
    asyncio.run(main())


def test_an_idle_key_is_deleted(bank: Node) -> None:
    brief = bank.serve_durable("brief", Account, lambda key: Account(len(key)), delete_after=0.2)
    assert brief["ada"].deposit(1) == 4
    until(lambda: not list(brief.keys()))
    assert read(brief, "ada").cents == 3


def test_a_state_is_upgraded_by_version_and_an_unreadable_one_is_kept(node_of: NodeOf, tmp_path: Path) -> None:
    @dataclass
    class Euros:
        euros: int = 0

        def deposit(self, euros: int) -> int:
            self.euros += euros
            return self.euros

    def deposit(server: type, amount: int, *, is_refused: bool = False, **settings: Any) -> Any:
        with node_of("one", data_dir=tmp_path, durable="one", shards=1) as node:
            serve = serve_accepted if is_refused else Node.serve_durable
            return serve(node, "accounts", server, **settings)["ada"].call("deposit", amount, timeout=PATIENCE)

    assert deposit(Euros, 2) == 2
    with pytest.raises(CallFailed, match="`upgrades` lacks version 1"):
        deposit(Account, 1, version=3, upgrades={2: dict}, is_refused=True)
    assert deposit(Account, 1, version=3, upgrades={1: lambda old: {"cents": 100 * old["euros"]}, 2: dict}) == 201
    with pytest.raises(CallFailed, match="version 3 cannot be read by this program, and is unchanged"):
        deposit(Euros, 1)
    assert deposit(Account, 1, version=3, is_refused=True) == 202


def test_mistakes_in_a_declaration_are_named(bank: Node, node_of: NodeOf, tmp_path: Path) -> None:
    @dataclass
    class Misplaced:
        def add(self, n: int, turn: Turn) -> None: ...

    with pytest.raises(TypeError, match="must be a dataclass"):
        bank.serve_durable("wrong", str)
    with pytest.raises(TypeError, match="`turn` must be the first parameter"):
        bank.serve_durable("wrong", Misplaced)
    with pytest.raises(ValueError, match="only earlier versions"):
        bank.serve_durable("wrong", Account, upgrades={1: dict})
    with pytest.raises(Error, match="already spawned"):
        bank.serve_durable("accounts", Account)
    with pytest.raises(Error, match="data directory"):
        node_of("diskless").serve_durable("accounts", Account)
    with pytest.raises(Error, match="shards"):
        node_of("odd", data_dir=tmp_path, durable="odd", shards=3)


PROGRAM = """
import os, sys
from clusterluck import Node
from test_durable import Account
id, folder, cookie, *meet = sys.argv[1:]
node = Node(id, data_dir=folder, cookie_file=cookie, meet=meet, durable="n0", shards=4, within=60 if meet else None)
node.serve_durable("accounts", Account)
print(node.address, flush=True)
sys.stdin.read()
"""


def test_three_processes_lose_no_payment_when_each_is_killed_in_turn(cookie_file: Path, tmp_path: Path) -> None:
    with contextlib.ExitStack() as stack:
        processes: dict[int, subprocess.Popen[str]] = {}
        addresses: dict[int, str] = {}

        def start(at: int) -> None:
            meet = [address for other, address in addresses.items() if other != at]
            command = [sys.executable, "-c", PROGRAM, f"n{at}", str(tmp_path / f"n{at}"), str(cookie_file), *meet]
            environment = os.environ | {"PYTHONPATH": str(Path(__file__).parent)}
            process = subprocess.Popen(
                command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
            )
            processes[at] = stack.enter_context(process)
            stack.callback(process.kill)
            assert process.stdout is not None
            addresses[at] = process.stdout.readline().strip()

        # The founder comes last, so that every shard has three replicas before it takes a call.
        for at in (2, 1, 0):
            start(at)
        luck = stack.enter_context(Client(addresses.values(), cookie_file=cookie_file))
        accounts, keys = luck.durable("accounts"), [f"payer{number}" for number in range(8)]
        for paid, victim in enumerate((None, 0, 1, 2), start=1):
            with ThreadPoolExecutor(len(keys)) as pool:
                calls = [pool.submit(accounts[key].call, "pay", "payee", timeout=PATIENCE) for key in keys]
                if victim is not None:
                    processes[victim].send_signal(signal.SIGKILL)
                assert [call.result() for call in calls] == [-paid] * len(keys)
            if victim is not None:
                processes[victim].wait()
                start(victim)
        until(lambda: read(accounts, "payee").cents >= 4 * len(keys))
        assert [read(accounts, key).cents for key in ["payee", *keys]] == [4 * len(keys)] + [-4] * len(keys)
