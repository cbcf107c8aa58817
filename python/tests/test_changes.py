"""Feeds of changes: their consumers and their outside readers."""

import asyncio
import math
import threading
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from datetime import datetime, timezone
from decimal import Decimal
from pathlib import Path
from typing import Any

import pydantic
import pytest

from clusterluck import (
    CallFailed,
    ChangeBatch,
    Changed,
    Client,
    Error,
    Feed,
    Log,
    Map,
    Node,
    RowRemoved,
    RowsDropped,
    RowSet,
    aio,
)
from conftest import NodeOf
from rust_store import ash as ash
from rust_store import client as client
from test_rust import RUST
from waiting import PATIENCE, until

NOON = datetime(2030, 1, 31, 12, tzinfo=timezone.utc)


class Line(pydantic.BaseModel):
    price: Decimal


@dataclass
class Invoice:
    total: Decimal = Decimal(0)
    issued: datetime | None = None
    note: Any = None
    lines: Log[Line] = field(default_factory=Log[Line])
    payments: Map[tuple[datetime, Decimal], bytes] = field(default_factory=Map[tuple[datetime, Decimal], bytes])

    def add(self, price: Decimal) -> None:
        self.total += price
        self.issued = NOON
        self.lines.append(Line(price=price))

    def annotate(self, note: Any) -> None:
        self.note = note

    def pay(self, amount: Decimal) -> None:
        self.payments[NOON, amount] = b"\xff"

    def correct(self, amount: Decimal) -> None:
        del self.payments[NOON, amount]
        self.lines.keep_last(1)


@dataclass
class Euros:
    euros: int = 0

    def add(self, euros: int) -> None:
        self.euros += euros


class Cents(pydantic.BaseModel):
    cents: int = 0

    def add(self, cents: int) -> None:
        self.cents += cents


UPGRADES = {1: lambda old: {"cents": 100 * old["euros"]}}


class Mirror:
    """A consumer that follows both rules."""

    def __init__(self) -> None:
        self.latest: dict[str, Changed[Any]] = {}
        self.complete = 0
        self.lock = threading.Lock()

    def __call__(self, batch: ChangeBatch[Any]) -> None:
        with self.lock:
            self.complete = max(self.complete, batch.complete or 0)
            for change in batch.changes:
                if change.version >= self.latest.get(change.key, change).version:
                    self.latest[change.key] = change

    def values(self) -> dict[str, Any]:
        with self.lock:
            current = [change for change in self.latest.values() if change.version >= self.complete]
        return {change.key: change.value for change in current if change.value is not None}


def mirrored(batches: Iterable[ChangeBatch[Any]]) -> dict[str, Any]:
    mirror = Mirror()
    for batch in batches:
        mirror(batch)
    return mirror.values()


def values(batches: Iterable[ChangeBatch[Any]], key: str) -> list[Any]:
    return [change.value for batch in batches for change in batch.changes if change.key == key]


STATES, PAYMENTS = Mirror(), Mirror()


@pytest.fixture(scope="module")
def office(cookie_file: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    folder = tmp_path_factory.mktemp("office")
    with Node("office", cookie_file=cookie_file, data_dir=folder, durable="office", shards=2) as node:
        rows = {"lines": Feed(), "payments": Feed({"mirror": PAYMENTS})}
        node.serve_durable("invoices", Invoice, changes=Feed(mirrors={"mirror": STATES}), row_changes=rows)
        node.wait_for_store(PATIENCE)
        yield node


def test_a_consumer_gets_typed_states_and_rows_and_their_deletion(office: Node) -> None:
    invoices, lookalike = office.durable("invoices"), {"$log": {"first": 2**70}}
    invoices["typed"].add(Decimal("19.90"))
    invoices["typed"].pay(Decimal("0.10"))
    invoices["typed"].call("annotate", {"note": lookalike})
    until(lambda: "typed" in STATES.values() and STATES.values()["typed"].note)
    invoice = STATES.values()["typed"]
    assert (str(invoice.total), invoice.issued, invoice.note) == ("19.90", NOON, lookalike)
    assert (len(invoice.lines), invoice.lines.numbers(), len(invoice.payments)) == (1, range(1), 1)
    with pytest.raises(Error, match="only its length"):
        list(invoice.lines)
    assert until(lambda: PAYMENTS.values().get("typed")) == RowSet((NOON, Decimal("0.10")), b"\xff")

    invoices.delete("typed")
    until(lambda: "typed" not in STATES.values() | PAYMENTS.values())


def test_a_reader_gets_existing_rows_and_continues_after_its_cursor(office: Node) -> None:
    invoices, one, two = office.durable("invoices"), Decimal(1), Decimal(2)
    invoices["rows"].add(one)
    invoices["rows"].pay(one)
    lines = invoices.row_changes("lines", Line, wait=False)
    payments = invoices.row_changes("payments", bytes, keys=tuple[datetime, Decimal], wait=False)
    assert values(lines, "rows") == [RowSet(0, Line(price=one))]
    assert values(payments, "rows") == [RowSet((NOON, one), b"\xff")]

    invoices["rows"].add(two)
    invoices["rows"].correct(one)
    resumed = invoices.row_changes("lines", Line, after=lines.cursor, wait=False)
    assert values(resumed, "rows") == [RowSet(1, Line(price=two)), RowsDropped(1)]
    assert values(payments, "rows") == [RowRemoved((NOON, one))]


def test_a_change_of_another_type_raises_until_the_reader_skips_it(office: Node) -> None:
    @dataclass
    class Noted:
        note: str | None

    invoices = office.durable("invoices")
    reader = invoices.changes(Noted, wait=False)
    while next(reader).complete is None:
        pass
    for note in ("before", 7, "after"):
        invoices["noted"].annotate(note)
    cursor = reader.cursor
    for _ in range(2):
        with pytest.raises(ValueError, match="a change of `noted` cannot be read"):
            next(reader)
    assert reader.cursor == cursor
    reader.skip_unreadable = True
    assert values(reader, "noted") == [Noted("before"), Noted("after")]


def test_a_late_consumer_gets_upgraded_states_through_a_failure_and_again_after_a_rescan(
    node_of: NodeOf, tmp_path: Path
) -> None:
    with node_of("bank", data_dir=tmp_path, durable="bank", shards=1) as old:
        old.serve_durable("accounts", Euros)["ada"].call("add", 2, timeout=PATIENCE)
    mirror, failures = Mirror(), [ConnectionError("the warehouse is down")]

    async def upsert(batch: ChangeBatch[Cents]) -> None:
        if failures:
            raise failures.pop()
        mirror(batch)

    node = node_of("bank", data_dir=tmp_path, durable="bank", shards=1)
    accounts = node.serve_durable("accounts", Cents, version=2, upgrades=UPGRADES, changes=Feed({"mirror": upsert}))
    accounts["bob"].call("add", 5, timeout=PATIENCE)
    expected = {"ada": Cents(cents=200), "bob": Cents(cents=5)}
    until(lambda: mirror.complete and len(mirror.values()) == 2)
    assert (mirror.values(), failures) == (expected, [])

    assert mirrored(accounts.changes(Cents, version=2, wait=False)) == expected
    untyped = mirrored(accounts.changes(wait=False))
    assert untyped == {"ada": {"cents": 200, "$version": 2}, "bob": {"cents": 5, "$version": 2}}
    with pytest.raises(ValueError, match="Cents has version 1"):
        list(accounts.changes(Cents, wait=False))

    mirror = Mirror()
    node.rescan("accounts/changes", "mirror")
    until(lambda: mirror.complete)
    assert mirror.values() == expected


def test_an_asyncio_reader_loses_nothing_to_a_cancellation(office: Node, cookie_file: Path) -> None:
    async def main() -> None:
        async with aio.Client(office.address, cookie_file=cookie_file) as luck:
            invoices = luck.durable("invoices")
            reader = invoices.changes(Invoice)
            while (await anext(reader)).complete is None:
                pass
            with pytest.raises(asyncio.TimeoutError):
                await asyncio.wait_for(anext(reader), 0.05)
            await invoices["awaited"].add(Decimal(3))
            assert [invoice.total for invoice in values([await anext(reader)], "awaited")] == [3]
            lines = [batch async for batch in invoices.row_changes("lines", Line, wait=False)]
            assert values(lines, "awaited") == [RowSet(0, Line(price=Decimal(3)))]
            with pytest.raises(CallFailed, match="has no consumer `nobody`"):
                await luck.rescan("invoices/changes", "nobody")

    asyncio.run(main())


@pytest.mark.skipif(not RUST.exists(), reason="the Rust side is built by `cargo test --workspace`")
def test_a_reader_gets_the_states_and_rows_of_a_kind_in_rust(client: Client) -> None:
    @dataclass
    class Counter:
        total: int

    counters = client.durable("counters")
    counters["ada"].add(2**64 - 1)
    assert mirrored(counters.changes(Counter, wait=False)) == {"ada": Counter(2**64 - 1)}
    assert len(mirrored(counters.changes(wait=False))["ada"]["history"]) == 1
    assert values(counters.row_changes("history", wait=False), "ada") == [RowSet(0, {"n": 2**64 - 1, "share": 1.0})]


@pytest.mark.skipif(not RUST.exists(), reason="the Rust side is built by `cargo test --workspace`")
def test_a_nan_or_an_infinity_that_rust_has_stored_is_read_as_that_float(client: Client) -> None:
    gauges = client.durable("gauges")
    gauges["tank"].call("fail")
    state = mirrored(gauges.changes(wait=False))["tank"]
    assert math.isnan(state["last"])
    assert len(state["readings"]) == 1
    assert list(gauges.rows("tank", "readings", float)) == [(0, -math.inf)]


def test_a_wrong_declaration_is_rejected(office: Node) -> None:
    with pytest.raises(ValueError, match=r"`total`: expected some of \['lines', 'payments'\]"):
        office.serve_durable("drafts", Invoice, row_changes={"total": Feed()})
    with pytest.raises(TypeError, match="functions by name"):
        Feed(print)  # type: ignore[arg-type]
    with pytest.raises(ValueError, match="give it once"):
        Feed({"copy": print}, mirrors={"copy": print})


@pytest.mark.slow
def test_a_rejected_second_kind_of_a_name_declares_no_feed(office: Node) -> None:
    drafts = office.serve_durable("drafts", Invoice)
    with pytest.raises(Error):
        office.serve_durable("drafts", Invoice, changes=Feed())
    with pytest.raises(CallFailed, match="has not declared the feed `drafts/changes`"):
        next(drafts.changes())


@pytest.mark.slow
def test_a_full_feed_that_refuses_fails_turns_while_its_consumer_hangs(office: Node) -> None:
    released, attempts = threading.Event(), []

    def hang(batch: ChangeBatch[Invoice]) -> None:
        attempts.append(batch)
        released.wait(PATIENCE)

    feed = Feed({"audit": hang}, limit=2_000, when_full="refuse", timeout=0.1)
    audited = office.serve_durable("audited", Invoice, changes=feed)["1"]
    until(lambda: attempts)
    try:
        with pytest.raises(CallFailed, match="overloaded"):
            [audited.call("annotate", str(n) * 1_000, timeout=2) for n in range(9)]
        until(lambda: len(attempts) > 2)
    finally:
        released.set()


@pytest.mark.slow
def test_only_a_mirror_goes_on_after_a_gap(office: Node) -> None:
    released, plain, mirror = threading.Event(), Mirror(), Mirror()

    def delayed(target: Mirror) -> Callable[[ChangeBatch[Invoice]], None]:
        def consume(batch: ChangeBatch[Invoice]) -> None:
            released.wait(PATIENCE)
            target(batch)

        return consume

    released.set()
    feed = Feed({"plain": delayed(plain)}, mirrors={"mirror": delayed(mirror)}, limit=2_000)
    invoice = office.serve_durable("lossy", Invoice, changes=feed)["1"]
    invoice.call("annotate", "first")
    until(lambda: "1" in plain.values() and "1" in mirror.values())
    released.clear()
    try:
        for n in range(9):
            invoice.call("annotate", str(n) * 1_000)
    finally:
        released.set()
    until(lambda: "1" in mirror.values() and mirror.values()["1"].note == "8" * 1_000)
    assert all(state.note != "8" * 1_000 for state in plain.values().values())
    office.rescan("lossy/changes", "plain")
    until(lambda: "1" in plain.values() and plain.values()["1"].note == "8" * 1_000)
