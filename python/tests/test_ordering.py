"""The keys of maps and indexes sort as their values do, or are rejected."""

import random
from collections.abc import Iterator
from dataclasses import dataclass, field, make_dataclass
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal
from pathlib import Path
from typing import Any
from uuid import UUID

import pytest
from pydantic import AwareDatetime, BaseModel, Field, RootModel
from typing_extensions import TypeAliasType

from clusterluck import CallFailed, Map, Node

PATIENCE = 60
NOON = datetime(2030, 1, 2, 12, tzinfo=timezone.utc)
EAST = timezone(timedelta(hours=9))

Price = TypeAliasType("Price", Decimal)
PRICES = [Decimal(text) for text in ["-1E+3", "-10", "-9.99", "-9.9", "-0.01", "0", "1E-7", "9.99", "20.00", "1000"]]
INSTANTS = [
    datetime.min.replace(tzinfo=timezone.utc),
    (NOON - timedelta(hours=1)).astimezone(EAST),
    NOON,
    NOON.replace(microsecond=250_000),
    (NOON + timedelta(seconds=1)).astimezone(timezone(timedelta(hours=-8))),
    datetime.max.replace(tzinfo=timezone.utc),
]
ASCENDING: dict[str, tuple[Any, list[Any]]] = {
    "decimal": (Decimal, PRICES),
    "alias": (Price, PRICES),
    "aware": (datetime, INSTANTS),
    "naive": (datetime, [datetime(999, 1, 1), datetime(2030, 1, 1), datetime(2030, 1, 1, 0, 0, 0, 1), datetime.max]),
    "date": (date, [date(999, 12, 31), date(2030, 2, 1), date(2030, 10, 1), date.max]),
    "time": (time, [time(9), time(9, 0, 0, 500_000), time(9, 0, 1), time(10)]),
    "uuid": (UUID, [UUID(int=number) for number in (9, 10, 2**64, 2**127)]),
}


@dataclass(frozen=True)
class Money:
    amount: Decimal


@pytest.fixture(scope="module")
def shop(cookie_file: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    folder = tmp_path_factory.mktemp("shop")
    with Node("shop", cookie_file=cookie_file, data_dir=folder, durable="shop", shards=2) as node:
        node.wait_for_store(PATIENCE)
        yield node


@pytest.mark.parametrize("name", ASCENDING)
def test_maps_and_indexes_sort_by_value(shop: Node, name: str) -> None:
    of, values = ASCENDING[name]

    @dataclass
    class Shelf:
        group: str = "all"
        value: of | None = None  # type: ignore[valid-type]
        map: Map[of, int] = field(default_factory=Map)  # type: ignore[valid-type]

        def put(self, value: of) -> None:  # type: ignore[valid-type]
            self.value = value
            self.map[value] = 1

        def between(self, start: of, stop: of) -> object:  # type: ignore[valid-type]
            return [key for key, _ in self.map.items(start, stop)]

    shelves = shop.serve_durable(name, Shelf, indexes={"value": "value", "pair": ("group", "value")})
    for number, value in reversed(list(enumerate(values))):
        shelves[str(number)].call("put", value, timeout=PATIENCE)
    start, stop = values[1], values[-1]
    assert [value for value, _ in shelves.index("value", of, timeout=PATIENCE)] == values
    assert [value for value, _ in shelves.index("value", of, start=start, stop=stop)] == values[1:-1]
    assert [key for _, key in shelves.index("value", start=start, stop=values[2])] == ["1"]
    pairs = shelves.index("pair", tuple[str, of], prefix="all", timeout=PATIENCE)  # type: ignore[valid-type]
    assert [pair[1] for pair, _ in pairs] == values
    assert [key for _, key in shelves.index("pair", prefix=("all", start))] == ["1"]

    for value in reversed(values):
        shelves["map"].put(value)
    assert [key for key, _ in shelves.rows("map", "map", keys=of, stop=stop)] == values[:-1]
    assert shelves["map"].call("between", [start, stop], reply=list[of]) == values[1:-1]  # type: ignore[valid-type]


def test_random_decimals_sort_as_numbers() -> None:
    dice = random.Random(5)
    numbers = [Decimal(dice.randrange(-2_000, 2_000)).scaleb(dice.randrange(-6, 6)) for _ in range(1_000)]
    prices = Map[tuple[Decimal, int], int]()
    for number in numbers:
        prices[number, 0] = 1
    assert [number for number, _ in prices] == sorted(set(numbers))


def test_equal_values_are_one_key() -> None:
    prices, times = Map[Decimal, int](), Map[datetime, int]()
    prices[Decimal("1.50")], prices[Decimal("-0.0")], times[NOON] = 1, 2, 3
    assert (prices[Decimal("1.5")], prices[Decimal(0)], times[NOON.astimezone(EAST)]) == (1, 2, 3)


def test_the_two_zeros_of_a_float_are_one_key() -> None:
    levels = Map[tuple[float, int], str]()
    levels[-0.0, 5], levels[0.0, 3], levels[0, 5] = "old", "low", "new"
    assert (len(levels), levels[-0.0, 3]) == (2, "low")
    assert [level for _, level in levels.items((0.0, 0))] == ["low", "new"]


def test_a_model_is_indexed_by_the_names_of_its_fields(shop: Node) -> None:
    class Offer(BaseModel):
        price: Decimal = Field(default=Decimal(0), alias="unitPrice")
        ends: AwareDatetime | None = None

        def put(self, price: Decimal, ends: datetime) -> None:
            self.price, self.ends = price.normalize(), ends

    offers = shop.serve_durable("offers", Offer, indexes={"price": "price", "ends": "ends"})
    for price, ends in zip(PRICES[-6:], INSTANTS, strict=True):
        offers[str(price)].call("put", [price, ends], timeout=PATIENCE)
    assert [price for price, _ in offers.index("price", Decimal, timeout=PATIENCE)] == PRICES[-6:]
    assert [ends for ends, _ in offers.index("ends", datetime, timeout=PATIENCE)] == INSTANTS


@pytest.mark.parametrize(
    "of",
    [
        timedelta,
        tuple[str, timedelta],
        Decimal | int,
        Money,
        RootModel[datetime],
        int | float,
        tuple[str, bool | int],
        frozenset[int],
    ],
)
def test_a_map_whose_keys_would_not_sort_is_rejected(shop: Node, of: Any) -> None:
    with pytest.raises(TypeError, match=r"Shelf\.map: .* sort"):
        shop.serve_durable("unsorted", make_dataclass("Shelf", [("map", Map[of, int])]))


@pytest.mark.parametrize("of", [timedelta, list[Decimal], tuple[str, datetime], Decimal | int, Money, int | float])
def test_an_index_that_would_not_sort_is_rejected(shop: Node, of: Any) -> None:
    with pytest.raises(TypeError, match=r"Shelf\.value: .* sort"):
        shop.serve_durable("unsorted", make_dataclass("Shelf", [("value", of)]), indexes={"value": "value"})


def test_a_value_that_would_not_sort_fails_its_turn(shop: Node) -> None:
    @dataclass
    class Opening:
        at: time | None = None
        fee: Decimal | None = None

        def put(self, at: time | None, fee: Decimal | None) -> None:
            self.at, self.fee = at, fee

    opening = shop.serve_durable("openings", Opening, indexes={"at": "at", "fee": "fee"})["ada"]
    for arguments in ([time(9, tzinfo=EAST), None], [None, Decimal("1E+1000")]):
        with pytest.raises(CallFailed, match="key") as failed:
            opening.call("put", arguments, timeout=PATIENCE)
        assert failed.value.executed == "no"
