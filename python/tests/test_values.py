"""Every type in every place that takes a value."""

import asyncio
import enum
import sys
from collections.abc import Iterator
from dataclasses import dataclass, field, make_dataclass
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal
from pathlib import Path
from typing import Annotated, Any, Generic, Literal, NamedTuple, NewType, TypedDict, TypeVar
from uuid import UUID
from zoneinfo import ZoneInfo

import pytest
from pydantic import BaseModel, Field, RootModel
from typing_extensions import TypeAliasType

from clusterluck import CallFailed, Client, Error, Log, Map, Node, Turn, _values, aio

PATIENCE = 60
T = TypeVar("T")

ID = UUID("67e55044-10b1-426f-9247-bb680e5fe0c8")
NOON = datetime(2030, 1, 2, 12, 0, tzinfo=timezone.utc)
PRICE = Decimal("19.90")


class Colour(enum.Enum):
    RED = "red"


class Rate(enum.Enum):
    REDUCED = Decimal("0.07")


@dataclass
class Payment:
    id: UUID
    amount: Decimal
    at: datetime | None = None


@dataclass
class Box(Generic[T]):
    item: T


@dataclass
class PriceBox(Box[Decimal]):
    pass


class Pair(NamedTuple):
    id: UUID
    day: date


class Label(TypedDict):
    price: Decimal


class Invoice(BaseModel):
    id: UUID
    total: Decimal = Field(alias="grandTotal")
    due: datetime
    grace: timedelta
    payments: list[Payment]


class Page(BaseModel, Generic[T]):
    items: list[T]


OrderId = NewType("OrderId", UUID)
Prices = TypeAliasType("Prices", dict[int, Decimal])
ById = TypeAliasType("ById", dict[UUID, T], type_params=(T,))
Paged = TypeAliasType("Paged", Page[T], type_params=(T,))
INVOICE = Invoice(id=ID, grandTotal=PRICE, due=NOON, grace=timedelta(days=400), payments=[Payment(ID, PRICE)])

TYPES: dict[str, tuple[Any, Any]] = {
    "uuid": (UUID, ID),
    "decimal": (Decimal, PRICE),
    "long-decimal": (Decimal, Decimal("-12345678901234567890.123456789012345678901")),
    "utc": (datetime, NOON.replace(microsecond=5)),
    "offset": (datetime, NOON.astimezone(timezone(timedelta(hours=-3, minutes=-30)))),
    "naive": (datetime, datetime(1, 1, 1)),
    "date": (date, date(2030, 1, 2)),
    "time": (time, time(23, 59, 1, 500)),
    "timedelta": (timedelta, timedelta(days=-3, microseconds=1)),
    "enum": (Colour, Colour.RED),
    "decimal-enum": (Rate, Rate.REDUCED),
    "literal": (Literal[Colour.RED], Colour.RED),
    "optional": (Decimal | None, PRICE),
    "union": (list[date | datetime | UUID | Decimal | int], [NOON, NOON.date(), ID, PRICE, 5]),
    "set": (frozenset[UUID], frozenset([ID])),
    "keys": (
        tuple[dict[UUID, int], dict[Decimal, int], dict[datetime, int], dict[date, dict[Colour, dict[timedelta, int]]]],
        ({ID: 1}, {PRICE: 2}, {NOON: 3}, {NOON.date(): {Colour.RED: {timedelta(1): 4}}}),
    ),
    "dataclass": (Payment, Payment(ID, PRICE, NOON)),
    "generic": (Box[dict[UUID, Payment]], Box({ID: Payment(ID, PRICE)})),
    "inherited": (PriceBox, PriceBox(PRICE)),
    "named-tuple": (Pair, Pair(ID, NOON.date())),
    "typed-dict": (Label, {"price": PRICE}),
    "new-type": (OrderId, ID),
    "annotated": (Annotated[Decimal, "euros"], PRICE),
    "alias": (Prices, {7: PRICE}),
    "generic-alias": (ById[Prices], {ID: {7: PRICE}}),
    "model": (Invoice, INVOICE),
    "root-model": (RootModel[list[UUID]], RootModel[list[UUID]]([ID])),
    "generic-model": (Paged[Decimal], Page[Decimal](items=[PRICE])),
    "models": (Box[list[Invoice | None]], Box([INVOICE, None])),
}
if sys.version_info >= (3, 12):
    exec("type Tree[K, V] = dict[K, Tree[K, V]] | list[V]; type Price = Annotated[Decimal, 'euros']")
    TYPES["type-statement"] = (eval("Tree[UUID, Price]"), {ID: {ID: [PRICE]}})


@pytest.fixture(scope="module")
def bank(cookie_file: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    folder = tmp_path_factory.mktemp("bank")
    with Node("bank", cookie_file=cookie_file, data_dir=folder, durable="bank", shards=1) as node:
        node.wait_for_store(PATIENCE)
        yield node


@pytest.fixture(scope="module")
def client(bank: Node, cookie_file: Path) -> Iterator[Client]:
    with Client(bank.address, cookie_file=cookie_file) as luck:
        yield luck


@pytest.mark.parametrize("name", TYPES)
def test_every_type_works_in_every_place(bank: Node, client: Client, cookie_file: Path, name: str) -> None:
    of, value = TYPES[name]
    found: dict[str, object] = {}

    @dataclass
    class Echo:
        held: of | None = None  # type: ignore[valid-type]

        def echo(self, place: str, given: of) -> object:  # type: ignore[valid-type]
            found[place] = self.held = given
            return given

        def alone(self, given: of) -> None:  # type: ignore[valid-type]
            found["only argument"] = given

    @dataclass
    class Vault(Echo):
        log: Log[of] = field(default_factory=Log)  # type: ignore[valid-type]
        map: Map[str, of] = field(default_factory=Map)  # type: ignore[valid-type]

        def store(self, turn: Turn) -> None:
            self.log.append(self.held)
            self.map["row"] = self.held
            turn.emit(name, self.held)
            turn.set_register(name, "by turn", self.held)
            turn.send(name, "other", "forward", ["message", self.held])
            turn.remind("now", 0, "forward", ["reminder", self.held])

        def forward(self, turn: Turn, place: str, given: of) -> None:  # type: ignore[valid-type]
            found[place] = given
            turn.set_register(name, place, given)

        def look(self) -> None:
            found.update({"state": self.held, "log entry": self.log.get(0), "map value": self.map["row"]})

    bank.serve(name, Echo())
    found["reply"] = client.call(name, "echo", ["argument", value], node="bank", reply=of)
    client.call(name, "alone", value, node="bank")
    bank.serve_keyed(f"keyed-{name}", Echo)["ada"].echo("keyed argument", value)
    found["moved state"] = _values.load(_values.dump(Echo(value)), Echo).held

    bank.declare_stream(name)
    bank.serve_durable(name, Vault)
    vaults, registers = client.durable(name), client.registers(name, of)
    changes = registers.watch()
    found["durable reply"] = vaults["ada"].call("echo", ["durable argument", value], reply=of, timeout=PATIENCE)
    vaults["ada"].store()
    vaults["ada"].look()
    for _ in range(3):
        change: Any = next(changes)
        found[f"register {change.key}"] = change.value
    found["row"] = dict(vaults.rows("ada", "map", of))["row"]
    found["followed entry"] = next(vaults.follow("ada", "log", of))[1]
    found["event"] = next(client.stream(name, of)).value
    registers.set("direct", value)
    found["register"] = registers.get("direct").value
    parts = [vaults.part("bob").call("echo", ["part", value], reply=of), registers.part("part").set(value)]
    found["transaction reply"] = client.atomically(parts)[0]
    found["transaction register"] = registers.get("part").value

    table = bank.table(name, of)
    table.set("row", value)
    found["table value"] = table.get("row")

    async def in_asyncio() -> object:
        async with aio.Client(bank.address, cookie_file=cookie_file) as luck:
            await luck.registers(name, of).set("asyncio", value)
            return (await luck.registers(name, of).get("asyncio")).value

    found["asyncio"] = asyncio.run(in_asyncio())
    assert len(found) == 24
    # Unlike `==`, this tells 19.90 from 19.9, and one offset from another.
    assert {place: (each, repr(each)) for place, each in found.items()} == {
        place: (value, repr(_values.load(_values.dump(value), of)) if "model" in name else repr(value))
        for place in found
    }


@pytest.mark.parametrize(
    ("value", "json"),
    [
        (ID, '"67e55044-10b1-426f-9247-bb680e5fe0c8"'),
        (PRICE, '"19.90"'),
        (Decimal("1E+3"), '"1000"'),
        (Decimal("1E-7"), '"0.0000001"'),
        (Decimal("1E+999999"), '"1E+999999"'),
        (NOON, '"2030-01-02T12:00:00Z"'),
        (NOON.astimezone(ZoneInfo("Asia/Kolkata")), '"2030-01-02T17:30:00+05:30"'),
        (NOON.astimezone(timezone(timedelta(seconds=3208))), '"2030-01-02T12:00:00Z"'),
        (datetime(2030, 1, 2, 12, 0, 0, 250_000), '"2030-01-02T12:00:00.250000"'),
        (date(2030, 1, 2), '"2030-01-02"'),
        (time(12), '"12:00:00"'),
        (timedelta(seconds=-90.5), '"-PT90.5S"'),
    ],
)
def test_a_value_is_written_as_its_type_in_rust_reads_it(value: object, json: str) -> None:
    assert _values.dump(value) == json
    assert _values.load(json, type(value)) == value


@pytest.mark.parametrize(
    ("json", "value"),
    [
        ('"2030-01-02T12:00:00.123456789Z"', NOON.replace(microsecond=123_456)),
        ('"2030-01-02T13:00:00.5+01:00"', NOON.replace(microsecond=500_000)),
        ("19.9", PRICE),
        ("20", Decimal(20)),
        ('{"secs":90,"nanos":500000000}', timedelta(seconds=90.5)),
        ('"P1Y2DT3H4M5S"', timedelta(days=367, hours=3, minutes=4, seconds=5)),
    ],
)
def test_the_forms_of_rust_and_pydantic_are_read(json: str, value: object) -> None:
    assert _values.load(json, type(value)) == value


@pytest.mark.parametrize(
    ("of", "json"),
    [
        (Decimal, '"NaN"'),
        (Decimal, "true"),
        (Decimal, '"1e99999999999999999999"'),
        (Decimal, "0.12345678901234567890"),
        (UUID, "5"),
        (datetime, '"2030-01-02"'),
        (datetime, '"2030-13-02T12:00:00Z"'),
        (date, '"2030-01-02T12:00:00"'),
        (timedelta, '"P"'),
        (timedelta, '"P99999999999D"'),
        (Prices, '{"7":"lots"}'),
    ],
)
def test_a_malformed_value_is_a_value_error(of: Any, json: str) -> None:
    with pytest.raises(ValueError, match="expected"):
        _values.load(json, of)


@pytest.mark.parametrize("value", [Decimal("NaN"), Decimal("Infinity"), {ID: 1, str(ID): 2}])
def test_a_value_that_would_not_come_back_is_not_written(value: object) -> None:
    with pytest.raises(ValueError, match="JSON"):
        _values.dump(value)


def test_the_first_type_of_a_union_that_fits_is_read() -> None:
    assert _values.read([str(ID)], list[UUID | str]) == [ID]
    assert _values.read([str(ID)], list[str | UUID]) == [str(ID)]


def test_an_alias_of_a_name_that_only_a_type_checker_knows_is_reported(caplog: pytest.LogCaptureFixture) -> None:
    hidden = eval("TypeAliasType('Hidden', 'list[Missing]')", {"TypeAliasType": TypeAliasType, "__name__": __name__})
    assert _values.read([1], hidden) == [1]
    assert "Missing" in caplog.text


def test_a_repeated_hour_is_stored_as_its_instant(bank: Node) -> None:
    repeated = datetime(2030, 10, 27, 2, 30, fold=1, tzinfo=ZoneInfo("Europe/Berlin"))

    @dataclass
    class Clock:
        at: datetime | None = None

        def swap(self) -> datetime | None:
            before, self.at = self.at, repeated
            return before

    clock = bank.serve_durable("clocks", Clock)["ada"]
    clock.call("swap", timeout=PATIENCE)
    assert clock.swap() == "2030-10-27T02:30:00+01:00"


def test_a_register_or_table_rejects_a_value_that_it_could_not_read(bank: Node) -> None:
    wrong: Any = "lots"
    registers, table = bank.registers("typed", Decimal), bank.table("typed", Decimal)
    for write in (registers.set, table.set, lambda key, value: registers.part(key).set(value)):
        with pytest.raises(TypeError, match="expected Decimal"):
            write("price", wrong)
    assert (registers.get("price").value, table.get("price")) == (None, None)


LONG = "\N{GRINNING FACE}" * 75_000


@pytest.mark.parametrize(
    ("of", "message", "value"),
    [
        (int, "take", LONG),
        (UUID, "take", LONG),
        (Decimal, "take", LONG),
        (datetime, "take", LONG),
        (Colour, "take", LONG),
        (dict[str, int], "take", {LONG: "x"}),
        (Page[int], "take", {"items": [LONG[:10]] * 5_000}),
        (int | UUID | date | time | Colour | Payment | list[int], "take", LONG),
        (int, LONG, 1),
    ],
    ids=lambda each: ascii(each)[:20],
)
def test_an_error_quotes_a_few_hundred_bytes_of_its_input(snake: Node, of: Any, message: str, value: object) -> None:
    def take(self: object, given: of) -> None: ...

    name = f"taker-{snake._native.number()}"
    snake.serve(name, make_dataclass("Taker", [], namespace={"take": take})())
    with pytest.raises(CallFailed) as failed:
        snake.call(name, message, value, node="snake")
    assert failed.value.executed == "no"
    assert len(str(failed.value).encode()) < 700
    if message == "take":
        with pytest.raises(ValueError, match="it") as unread:
            _values.read(value, of)
        assert len(str(unread.value).encode()) < 700


def test_an_error_of_the_cluster_quotes_a_few_hundred_bytes_of_a_name(bank: Node) -> None:
    wrong: Any = LONG
    for operation in (
        lambda: bank.call(LONG, "take", node="bank"),
        lambda: bank.registers(LONG).get("ada"),
        lambda: bank.table(LONG),
        lambda: bank.workflows("orders").list(wrong),
    ):
        with pytest.raises((Error, ValueError)) as raised:
            operation()
        assert len(str(raised.value).encode()) < 900
