"""Keys that can be absent, and lists with their states."""

import asyncio
from collections.abc import Iterator
from dataclasses import dataclass, field
from decimal import Decimal
from pathlib import Path

import pydantic
import pytest

from clusterluck import AlreadyExists, CallFailed, Log, Map, Node, NotFound, Program, Turn, aio, constructor
from waiting import until


@dataclass
class Customer:
    name: str
    city: str
    payments: Map[int, Decimal] = field(default_factory=Map[int, Decimal])
    news: Log[str] = field(default_factory=Log[str])

    @constructor
    @classmethod
    def sign_up(cls, turn: Turn, name: str, city: str = "London") -> "Customer":
        turn.remind("welcome", 0, "notify", f"welcome, {turn.key}")
        if not name:
            raise ValueError("it has no name")
        customer = cls(name, city)
        customer.payments[0] = Decimal("0.50")
        return customer

    def show(self) -> str:
        return self.name

    def pay(self, id: int, amount: Decimal) -> None:
        self.payments[id] = amount

    def notify(self, text: str) -> None:
        self.news.append(text)

    def tell(self, turn: Turn, other: str, may_drop: bool) -> None:
        (turn.send_if_exists if may_drop else turn.send)("customers", other, "notify", "hi")


class Film(pydantic.BaseModel):
    title: str

    @classmethod
    @constructor
    def create(cls, title: str) -> "Film":
        return cls(title=title)

    @constructor
    @classmethod
    def forgetful(cls) -> None:
        pass


PEOPLE = {"acme/1": "Ada", "acme/2": "Adam", "acme/3": "Bob", "acme2/1": "Ad\U0010ffff"}


@pytest.fixture(scope="module")
def shop(cookie_file: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    folder = tmp_path_factory.mktemp("shop")
    with Node("shop", cookie_file=cookie_file, data_dir=folder, durable="shop", shards=2) as node:
        node.serve_durable("customers", Customer)
        node.serve_durable("films", Film, version=2)
        people = node.serve_durable("people", Customer, indexes={"by_name": ("city", "name")})
        for key, name in PEOPLE.items():
            people[key].sign_up(name)
        people["acme/2"].pay(1, Decimal("2.10"))
        yield node


def test_a_key_is_absent_until_its_constructor_creates_it_once(shop: Node) -> None:
    customers = shop.durable("customers")
    with pytest.raises(NotFound, match="customers/ada"):
        customers["ada"].show()
    with pytest.raises(NotFound):
        customers["ada"].cast("notify", "hi")
    with pytest.raises(CallFailed, match="it has no name"):
        customers["ada"].sign_up("")
    assert list(customers.keys("ada")) == []

    assert customers["ada"].sign_up("Ada") is None
    for message in ("sign_up", "sign-up"):
        with pytest.raises(AlreadyExists):
            customers["ada"].call(message, {"name": "Eve"})
    assert customers["ada"].show() == "Ada"
    assert list(customers.rows("ada", "payments", Decimal)) == [(0, Decimal("0.50"))]
    assert next(customers.follow("ada", "news")) == (0, "welcome, ada")
    customers.delete("ada")
    with pytest.raises(NotFound):
        customers["ada"].show()


def test_a_transaction_with_an_absent_key_commits_nothing(shop: Node) -> None:
    customers = shop.durable("customers")
    with pytest.raises(NotFound):
        shop.atomically([customers.part("tx/1").sign_up("Ada"), customers.part("tx/2").show()])
    assert list(customers.keys("tx/")) == []


def test_a_message_to_an_absent_key_is_set_aside_unless_it_may_be_dropped(shop: Node) -> None:
    customers = shop.durable("customers")
    customers["sender"].sign_up("Ada")
    customers["sender"].tell("late", True)
    customers["sender"].tell("late", False)
    until(lambda: customers.discard_failing("late") == 1)
    assert list(customers.keys("late")) == []
    customers["sender"].tell("sender", True)
    until(lambda: "hi" in [text for _, text in customers.rows("sender", "news")])


def test_the_mistakes_of_a_constructor_are_named(shop: Node) -> None:
    with pytest.raises(CallFailed, match="must return the new Film"):
        shop.durable("films")["a"].forgetful()
    with pytest.raises(ValueError, match="remove `begin`"):
        Program().serve_durable("films", Film, lambda key: Film(title=key))

    @dataclass
    class Plain:
        @constructor
        def create(self) -> None:
            pass

    with pytest.raises(TypeError, match="@classmethod"):
        Program().serve_durable("plain", Plain)


def test_an_index_has_its_states_a_text_and_a_count(shop: Node) -> None:
    people = shop.durable("people")
    page = people.index_with_states("by_name", Customer, tuple[str, str], prefix="London", starts_with="Ad")
    value, key, state = next(page)
    assert (value, key, state.name, len(state.payments)) == (("London", "Ada"), "acme/1", "Ada", 1)
    assert (page.count(), page.count(2), page.count(0)) == (3, 2, 0)
    rest = people.index("by_name", prefix="London", starts_with="Ad", after=page.cursor)
    assert [key for _, key in rest] == ["acme/2", "acme2/1"]
    assert people.rows("acme/2", "payments", start=1).count() == 1
    with pytest.raises(CallFailed, match="needs a text"):
        people.rows("acme/2", "payments", starts_with="1").count()


def test_a_scan_has_the_states_or_the_rows_of_all_keys(shop: Node) -> None:
    people, films = shop.durable("people"), shop.durable("films")
    assert {key: state.name for key, state in people.scan(Customer)} == PEOPLE
    assert [key for key, _ in people.scan(starts_with="acme/", reverse=True)] == ["acme/3", "acme/2", "acme/1"]
    payments = people.scan_rows("payments", Decimal, starts_with="acme/2")
    assert list(payments) == [("acme/2", 0, Decimal("0.50")), ("acme/2", 1, Decimal("2.10"))]
    assert people.scan_rows("payments").count() == 5
    with pytest.raises(CallFailed, match="no collection `paymnets`"):
        list(people.scan_rows("paymnets"))
    films["b"].create("Bride")
    assert list(films.scan(Film, version=2)) == [("b", Film(title="Bride"))]


def test_lists_work_in_asyncio(shop: Node, cookie_file: Path) -> None:
    async def read() -> None:
        async with aio.Client(shop.address, cookie_file=cookie_file) as client:
            people = client.durable("people")
            page = people.index_with_states("by_name", Customer, prefix="London", starts_with="B")
            assert [state.name async for _, _, state in page] == ["Bob"]
            assert await people.scan().count() == 4
            assert [id async for _, id, _ in people.scan_rows("payments", starts_with="acme/2")] == [0, 1]
            with pytest.raises(NotFound):
                await people["nobody"].show()

    asyncio.run(read())
