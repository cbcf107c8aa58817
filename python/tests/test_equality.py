"""Every place has one check: a value comes back equal, or writing it is a `TypeError`."""

from collections.abc import Callable, Sequence
from dataclasses import InitVar, dataclass, field
from decimal import Decimal
from typing import Any
from uuid import UUID

import pydantic
import pytest
from pydantic.alias_generators import to_camel

from clusterluck import _state, _values

ID = UUID(int=7)

# Each writes a value as those places do, and returns its JSON.
Write = Callable[[Any], str]
PLACES: dict[str, Write] = {
    "row": lambda value: _state.dump_row(value, type(value), "the row"),
    "register, table": lambda value: _values.dump_as(value, type(value)),
    "result": lambda value: _values.dump_as(value, type(value), is_sent=True),
    "argument": lambda value: _values.dump_message(value),
    "event, signal": lambda value: _values.dump(value),
    "within a list": lambda value: _values.dump({"all": [value]}).removeprefix('{"all":[').removesuffix("]}"),
}
everywhere = pytest.mark.parametrize("write", PLACES.values(), ids=PLACES)


@pydantic.dataclasses.dataclass
class Line:
    unit_price: int = pydantic.Field(default=0, alias="unitPrice")


@pydantic.dataclasses.dataclass(frozen=True, config=pydantic.ConfigDict(alias_generator=to_camel))
class Invoice:
    all_lines: list[Line]
    due_days: int = 30


@dataclass
class Taxed(Line):
    tax: int = 0


ALIASED: list[tuple[Any, dict[str, Any]]] = [
    (Line, {"unitPrice": 450}),
    (Invoice, {"allLines": [{"unitPrice": 1}], "dueDays": 7}),
    (Taxed, {"unit_price": 450, "tax": 90}),
]


@everywhere
@pytest.mark.parametrize("value", [of(**fields) for of, fields in ALIASED], ids=repr)
def test_a_pydantic_dataclass_with_aliases_comes_back_equal(write: Write, value: object) -> None:
    assert _values.load(write(value), type(value)) == value


@dataclass
class Doubling:
    cents: int

    def __post_init__(self) -> None:
        self.cents *= 2


@dataclass
class Scaled:
    cents: int = field(compare=False)
    factor: InitVar[int] = 3

    def __post_init__(self, factor: int) -> None:
        self.cents *= factor


@dataclass
class Holder:
    inner: Any


@dataclass
class Owner:
    id: str | UUID


@everywhere
@pytest.mark.parametrize("value", [Doubling(1), Scaled(1, 2), Holder(Doubling(1)), Owner(ID)], ids=repr)
def test_a_value_that_would_come_back_changed_is_a_type_error(write: Write, value: object) -> None:
    with pytest.raises(TypeError):
        write(value)


class User(pydantic.BaseModel):
    name: str
    password: str = pydantic.Field(default="", exclude=True)


@dataclass
class Page:
    users: list[User]


def test_a_field_that_its_model_excludes_is_not_sent_and_cannot_be_stored() -> None:
    user = User(name="ada", password="secret")
    assert _values.dump(user) == '{"name":"ada"}'
    assert _values.dump_as(user, User, is_sent=True) == '{"name":"ada"}'
    assert _values.dump(Page([user])) == '{"users":[{"name":"ada"}]}'
    with pytest.raises(TypeError, match="password would change"):
        _values.dump_as(user, User)


def test_an_attribute_that_is_no_field_is_not_sent_and_cannot_be_stored() -> None:
    holder = Holder(1)
    vars(holder)["note"] = "lost"
    assert _values.dump(holder) == '{"inner":1}'
    with pytest.raises(TypeError, match="note is not a field"):
        _values.dump_as(holder, Holder)


@pytest.mark.parametrize(("data", "of"), [({"unitPrice": 450}, Line), ({"name": "ada", "age": 36}, User)])
def test_plain_data_with_a_field_that_its_type_would_lose_is_a_type_error(data: object, of: type) -> None:
    with pytest.raises(TypeError, match="would be lost"):
        _values.dump_as(data, of)


@dataclass
class Loose:
    tags: Sequence[str]
    notes: dict[Any, Any]
    owner: UUID
    line: Holder

    def __post_init__(self) -> None:
        self.count = len(self.tags)


def test_only_a_state_or_a_row_needs_exactly_the_declared_types() -> None:
    plain: list[Any] = [str(ID).upper(), {"inner": 1}]
    value = Loose(("a", "b"), {1: Decimal("1.5"), "set": {ID, "x"}, "in": Holder(2)}, *plain)
    assert _values.dump_as(value, Loose) == _values.dump(value)
    with pytest.raises(TypeError):
        _state.dump_row(value, Loose, "the row")
