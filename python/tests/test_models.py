"""pydantic's models as messages and as states."""

import contextlib
from collections.abc import Callable, Iterator
from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest
from pydantic import AliasChoices, BaseModel, ConfigDict, Field, SecretStr, field_validator, model_validator

from clusterluck import CallFailed, Durable, Log, Map, Node, _values
from conftest import NodeOf, Run
from deploying import serve_accepted

PATIENCE = 60
SCRIPTS: list[Callable[[Any], object]] = []


class Scripted(BaseModel):
    def script(self) -> object:
        return SCRIPTS[-1](self)


class Item(BaseModel):
    count: int = Field(default=0, ge=0)


class Cart(Scripted):
    total: Decimal = Decimal(0)
    best: Item = Item()
    items: list[Item] = []
    named: dict[int, Item] = {}
    stock: Map[str, Item] = Field(default_factory=Map)


class StrictCart(Cart):
    model_config = ConfigDict(extra="forbid", strict=True)


class NewItem(Item):
    colour: str = ""


class NewCart(Scripted):
    coupon: str = ""
    total: Decimal = Decimal(0)
    best: NewItem = NewItem()
    items: list[NewItem] = []
    named: dict[int, NewItem] = {}
    stock: Map[str, NewItem] = Field(default_factory=Map)
    history: Log[str] = Field(default_factory=Log)


Deploy = Callable[..., contextlib.AbstractContextManager[Durable]]


@pytest.fixture
def deploy(node_of: NodeOf, tmp_path: Path) -> Deploy:
    @contextlib.contextmanager
    def running(server: type, *, is_refused: bool = False, **settings: Any) -> Iterator[Durable]:
        with node_of("one", data_dir=tmp_path, durable="one", shards=1) as node:
            serve = serve_accepted if is_refused else Node.serve_durable
            yield serve(node, "carts", server, **settings)

    return running


def script(carts: Durable, body: Callable[[Any], object]) -> Any:
    SCRIPTS.append(body)
    return carts["ada"].call("script", timeout=PATIENCE)


@pytest.mark.parametrize("older", [Cart, StrictCart])
def test_a_rollback_keeps_the_fields_that_its_model_lacks(deploy: Deploy, older: type) -> None:
    def fill(cart: NewCart) -> None:
        cart.coupon, cart.best = "free", NewItem(count=1, colour="red")
        cart.items.append(NewItem(count=2, colour="blue"))
        cart.named[7] = NewItem(count=3, colour="green")
        cart.stock["tea"] = NewItem(count=4, colour="pink")
        cart.history.append("filled")

    def change(cart: Cart) -> None:
        cart.total, cart.best.count = Decimal("1.50"), 10
        cart.best = cart.best.model_copy()
        cart.items.insert(0, Item(count=20))
        cart.named[7].count = 30
        cart.stock["tea"] = Item(count=10 * cart.stock["tea"].count)

    def show(cart: NewCart) -> object:
        items = [cart.best, *cart.items, cart.named[7], cart.stock["tea"]]
        return [cart.coupon, cart.total, list(cart.history), [f"{item.count}{item.colour}" for item in items]]

    with deploy(NewCart) as carts:
        script(carts, fill)
    with deploy(older) as carts:
        script(carts, change)
    with deploy(NewCart) as carts:
        assert script(carts, show) == ["free", "1.50", ["filled"], ["10red", "20", "2blue", "30green", "40pink"]]


def test_a_stored_field_never_overrides_a_newer_value(deploy: Deploy) -> None:
    class Renamed(Scripted):
        amount: int = Field(default=0, validation_alias=AliasChoices("total", "amount"))

    class Converted(Scripted):
        cents: int = 0

        @model_validator(mode="before")
        @classmethod
        def convert(cls, stored: dict[str, int]) -> dict[str, int]:
            return {"cents": 100 * stored["amount"]} if "amount" in stored else stored

    with deploy(Cart) as carts:
        script(carts, lambda cart: setattr(cart, "total", Decimal(5)))
    with deploy(Renamed, is_refused=True) as carts:
        script(carts, lambda cart: setattr(cart, "amount", cart.amount + 1))
        assert script(carts, lambda cart: cart.amount) == 6
    with deploy(Converted, is_refused=True) as carts, pytest.raises(CallFailed, match=r"Converted\.cents would change"):
        script(carts, lambda cart: setattr(cart, "cents", 1))
    with deploy(Converted, version=2, upgrades={1: dict}) as carts:
        script(carts, lambda cart: setattr(cart, "cents", cart.cents + 1))
        assert script(carts, lambda cart: cart.cents) == 601


def test_a_state_that_its_model_would_not_read_is_rolled_back(deploy: Deploy) -> None:
    with deploy(Cart) as carts:
        with pytest.raises(CallFailed, match=r"best\.count: Input should be greater than or equal to 0"):
            script(carts, lambda cart: setattr(cart.best, "count", -1))
        with pytest.raises(CallFailed, match=r"Cart\.best would change"):
            script(carts, lambda cart: setattr(cart, "best", NewItem(colour="red")))
        assert not list(carts.keys())


class Login(BaseModel):
    password: SecretStr


class Doubled(BaseModel):
    n: int

    @field_validator("n")
    @classmethod
    def double(cls, n: int) -> int:
        return 2 * n


class OneWay(BaseModel):
    n: int = Field(default=0, serialization_alias="number")


@pytest.mark.parametrize("model", [Login(password=SecretStr("hunter2")), Doubled(n=1), OneWay(n=1)])
def test_a_model_that_would_not_come_back_is_not_written(model: BaseModel) -> None:
    with pytest.raises(TypeError, match="would change") as raised:
        _values.dump([model])
    assert "hunter2" not in str(raised.value)


def test_only_a_models_own_methods_are_handlers(snake: Node) -> None:
    class Tally(BaseModel):
        total: int = 0

        def model_post_init(self, context: object) -> None: ...

        @model_validator(mode="after")
        def verify(self) -> "Tally":
            return self

        def add(self, item: Item) -> int:
            self.total += item.count
            return self.total

    tally = snake.serve_keyed("tallies", Tally)["ada"]
    assert tally.add(Item(count=2)) == 2
    assert tally.call("add", {"item": {"count": 3}}) == 5
    with pytest.raises(CallFailed, match=r"the server has: add \("):
        tally.call("model_dump")
    with pytest.raises(CallFailed, match="count: Input should be greater than or equal to 0") as failed:
        tally.call("add", {"count": -1})
    assert failed.value.executed == "no"


def test_a_keyed_model_cannot_have_a_collection(snake: Node) -> None:
    with pytest.raises(TypeError, match=r"Cart\.stock: a Map can only be a field"):
        snake.serve_keyed("carts", Cart)


def test_the_package_imports_nothing_of_pydantic(run: Run) -> None:
    ended = run("""
import decimal, os, sys
sys.modules["pydantic"] = sys.modules["pydantic_core"] = sys.modules["typing_extensions"] = None
from clusterluck import Node
class Till:
    def double(self, price: decimal.Decimal): return 2 * price
with Node("till", cookie_file=os.environ["COOKIE"]) as node:
    node.serve("till", Till())
    print(node.call("till", "double", decimal.Decimal("1.25"), node="till"))
""")
    assert ended.stdout == "2.50\n", ended.stderr
