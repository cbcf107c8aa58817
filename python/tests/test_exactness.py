"""A subclass keeps its fields and a number its digits, or the value is rejected."""

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field, make_dataclass
from datetime import date, datetime, timezone
from decimal import Decimal
from pathlib import Path
from types import SimpleNamespace
from typing import Annotated, Any, Generic, TypeVar
from uuid import UUID

import pytest
from pydantic import AfterValidator, AliasChoices, AliasPath, BaseModel, Field, create_model
from typing_extensions import TypedDict

from clusterluck import CallFailed, Client, Node, _values
from clusterluck._collections import bounds
from clusterluck._handlers import Handlers, Refused, encode_arguments
from clusterluck._servers import Servers
from conftest import NodeOf

T = TypeVar("T")


class Payment(BaseModel, frozen=True):
    cents: int


class Card(Payment, frozen=True):
    token: str


@dataclass(frozen=True)
class Parcel:
    grams: int


@dataclass(frozen=True)
class Insured(Parcel):
    policy: str


class Box(BaseModel, Generic[T]):
    item: T


class Till:
    def pay(self, payment: Payment, tip: int = 0) -> None: ...

    def ship(self, parcels: list[Parcel]) -> None: ...

    def either(self, parcel: Parcel | Insured) -> str:
        return type(parcel).__name__


CARD, INSURED = Card(cents=450, token="t-17"), Insured(20, "p-1")
PLACES: list[Callable[[Any, Any], tuple[Any, Any]]] = [
    lambda of, value: (of | None, value),
    lambda of, value: (dict[int, list[tuple[int, of]]], {1: [(2, value)]}),  # type: ignore[valid-type]
    lambda of, value: (Any, Box[of](item=value)),  # type: ignore[valid-type]
]


@pytest.mark.parametrize("place", PLACES)
@pytest.mark.parametrize(("base", "value"), [(Payment, CARD), (Parcel, INSURED)])
@pytest.mark.parametrize("is_model", [True, False])
def test_a_subclass_in_a_field_of_its_base_is_a_type_error(place: Any, base: type, value: Any, is_model: bool) -> None:
    def order(of: type) -> object:
        hint, part = place(of, value)
        made: Any = create_model("Order", part=(hint, ...)) if is_model else make_dataclass("Order", [("part", hint)])
        return [made(part=part)]

    _values.dump(order(type(value)))
    with pytest.raises(TypeError, match=f"from a {type(value).__name__} to a {base.__name__}"):
        _values.dump(order(base))


@pytest.mark.parametrize(("value", "of"), [(CARD, Payment), ({INSURED}, set[Parcel]), (INSURED, Parcel | Insured)])
def test_a_typed_register_rejects_a_subclass(value: object, of: Any) -> None:
    with pytest.raises(TypeError, match="would change from"):
        _values.dump_as(value, of)


def test_a_typed_register_rejects_a_scalar_that_an_earlier_member_of_its_union_takes() -> None:
    day = date(2026, 2, 1)
    cases: list[tuple[object, Any]] = [(day, str | date), ([b"a"], list[list[int] | bytes])]
    for value, of in cases:
        with pytest.raises(TypeError, match="earlier member"):
            _values.dump_as(value, of)
    assert _values.dump_as(day, date | str) == _values.dump_as(day, str) == '"2026-02-01"'


def test_a_subclass_that_comes_back_is_kept() -> None:
    for value, of in [(INSURED, Insured | Parcel), (Box[Payment | Card](item=CARD), Box[Payment | Card])]:
        assert _values.load(_values.dump_as(value, of), of) == value
    assert _values.dump_as(Box(item=1), Box[int]) == '{"item":1}'
    assert "t-17" in _values.dump(Box[Any](item=CARD))


def test_a_handler_gets_all_fields_of_a_subclass_or_does_not_run(snake: Node, luck: Client) -> None:
    snake.serve("till", Till())
    for message, value in [("pay", [CARD]), ("pay", CARD), ("ship", [INSURED])]:
        with pytest.raises(CallFailed) as failed:
            luck.call("till", message, value, node="snake")
        assert failed.value.executed == "no"
    with pytest.raises(Refused, match="unknown field `token`"):
        Handlers(Till).read("pay", encode_arguments("pay", (CARD, 1), {}))
    assert luck.call("till", "either", INSURED, node="snake") == "Insured"
    luck.call("till", "ship", [{"grams": 1, "of_a_newer_build": True}], node="snake")


def test_a_keyed_state_with_a_subclass_is_reported_and_still_moves(caplog: pytest.LogCaptureFixture) -> None:
    servers: Any = SimpleNamespace(objects={1: (Box[Payment](item=CARD), None)})
    work: Any = SimpleNamespace(server=1, name="boxes")
    assert "450" in _values.dump(Servers.save(servers, work))
    assert "from a Card to a Payment" in caplog.text


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ('{"payment": {"cents": 1, "cents": 2}}', "duplicate field `cents`"),
        ('{"payment": {"cents": 1}, "tipp": 2}\t \t', "no parameter `tipp`"),
    ],
)
def test_a_slip_in_a_command_is_rejected(text: str, error: str) -> None:
    with pytest.raises(Refused, match=error):
        Handlers(Till).read("pay", text)


@pytest.mark.parametrize("number", ["1.000000000000000001", "0.10000000000000001", "1e-400"])
def test_a_decimal_rejects_a_number_that_a_float_would_round(number: str) -> None:
    with pytest.raises(ValueError, match="expected Decimal"):
        _values.load(f" {number}", Decimal)
    with pytest.raises(ValueError, match="would be rounded"):
        _values.load(f'{{"item": {number}}}', Box[Decimal])


@pytest.mark.parametrize("of", [dict[str, float], Box[float]])
def test_a_float_takes_only_the_digits_of_a_float(of: Any) -> None:
    for number in ["0.10000000000000001", "19.90", "1e22", "9007199254740992"]:
        _values.load(f'{{"item": {number}}}', of)
    for number in ["9007199254740993", "1.000000000000000001"]:
        with pytest.raises(ValueError, match="would be rounded"):
            _values.load(f'{{"item": {number}}}', of)


@pytest.mark.parametrize("of", [dict[str, list[dict[UUID, int]]], Box[list[dict[UUID, int]]]])
def test_two_spellings_of_a_key_must_have_the_same_value(of: Any) -> None:
    lower = str(UUID(int=2**128 - 1))

    def text(second: int) -> str:
        return _values.dump({"item": [{lower: 1, str(UUID(int=0)): 5, lower.upper(): second}]})

    assert _values.dump(_values.load(text(1), of)).count(lower) == 1
    with pytest.raises(ValueError, match=r"two spellings of one key give .*FFFFFFFF-.* different values"):
        _values.load(text(2), of)


class Shelf(TypedDict):
    stock: dict[UUID, int]
    row: int


class Label(str):
    pass


def test_a_model_finds_two_spellings_in_any_container_and_may_drop_entries_itself() -> None:
    lower = str(UUID(int=2**128 - 1))
    stock = {lower: 1, lower.upper(): 2}
    cases: list[tuple[Any, Any]] = [
        (Box[Shelf], {"row": 1, "other": 1, "stock": stock}),
        (Box[deque[dict[UUID, int]]], [stock]),
        (Box[dict[UUID, Any]], {lower: 1, lower.upper(): True}),
    ]
    for of, item in cases:
        with pytest.raises(ValueError, match="two spellings"):
            _values.load(_values.dump({"item": item}), of)

    class Labelled(BaseModel):
        item: Annotated[dict[str, int], AfterValidator(lambda given: {Label(k): v for k, v in given.items() if v})]

    assert _values.load('{"item": {"a": 0, "b": 1}}', Labelled).item == {"b": 1}


def test_a_model_finds_two_spellings_behind_an_alias_path() -> None:
    class Report(BaseModel):
        stock: dict[UUID, int] = Field(
            validation_alias=AliasChoices(AliasPath("days", 5), AliasPath("days", -1, "end"))
        )

    lower = str(UUID(int=2**128 - 1))

    def text(second: int) -> str:
        return _values.dump({"days": [{}, {"end": {lower: 1, lower.upper(): second}}]})

    assert _values.load(text(1), Report).stock == {UUID(lower): 1}
    with pytest.raises(ValueError, match="two spellings"):
        _values.load(text(2), Report)


def test_a_prefix_is_read_as_the_type_of_the_keys() -> None:
    assert bounds(None, None, 1, False, tuple[float, str])["prefix"] == "[1.0]"
    with pytest.raises(ValueError, match="expected datetime"):
        bounds(None, None, date(2026, 2, 1), False, datetime)


@dataclass
class Delivery:
    due: datetime = field(default_factory=lambda: datetime(2026, 1, 1, tzinfo=timezone.utc))

    def plan(self, month: int) -> None:
        self.due = self.due.replace(month=month, day=15)


def test_a_bound_without_a_type_must_fit_the_stored_keys(node_of: NodeOf, tmp_path: Path) -> None:
    node = node_of("one", data_dir=tmp_path, durable="one", shards=1)
    deliveries = node.serve_durable("deliveries", Delivery, indexes={"due": "due"})
    for month in (1, 3):
        deliveries[str(month)].call("plan", month, timeout=60)
    assert [key for _, key in deliveries.index("due", start="2026-02-01T00:00:00Z", timeout=60)] == ["3"]
    for start in (date(2026, 2, 1), datetime(2026, 2, 1)):
        with pytest.raises(CallFailed, match="a time with an offset"):
            list(deliveries.index("due", start=start))
