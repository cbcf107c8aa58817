"""A deploy, a rollback and an upgrade lose no stored field."""

import asyncio
import contextlib
import contextvars
import itertools
import json
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, make_dataclass, replace
from datetime import date
from pathlib import Path
from typing import Any, Literal

import pydantic
import pytest

from clusterluck import CallFailed, Durable, Error, Log, Map, Node, Turn, _blocking, aio
from clusterluck._unknown import Unknown
from conftest import NodeOf
from deploying import serve_accepted

PATIENCE = 60
COMMAND = Path(__file__).parent.parent.parent / "target/debug/clusterluck"
SCRIPTS: list[Callable[[Any], object]] = []


class Scripted:
    def script(self) -> object:
        return SCRIPTS[-1](self)


@dataclass
class Item:
    count: int = 0


@dataclass
class Cart(Scripted):
    cents: int = 0
    best: Item = field(default_factory=Item)
    items: list[Item] = field(default_factory=list)
    named: dict[str, Item] = field(default_factory=dict)
    stock: Map[str, Item] = field(default_factory=Map)


@dataclass
class NewItem:
    count: int = 0
    colour: str = ""


@dataclass
class NewCart(Scripted):
    coupon: str = ""
    cents: int = 0
    best: NewItem = field(default_factory=NewItem)
    items: list[NewItem] = field(default_factory=list)
    named: dict[str, NewItem] = field(default_factory=dict)
    stock: Map[str, NewItem] = field(default_factory=Map)
    history: Log[str] = field(default_factory=Log)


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


def test_a_rollback_keeps_what_its_class_lacks_and_an_upgrade_drops_it(deploy: Deploy) -> None:
    def fill(cart: NewCart) -> None:
        cart.coupon, cart.best, cart.items = "free", NewItem(1, "red"), [NewItem(2, "blue")]
        cart.stock["tea"], cart.stock["jam"] = NewItem(3, "green"), NewItem(4, "pink")
        cart.history.append("filled")

    def change(cart: Cart) -> None:
        cart.cents, cart.best.count = 5, 10
        cart.best = replace(cart.best)
        cart.items.insert(0, Item(20))
        for name, item in cart.stock.items(start="tea"):
            item.count += 1
            cart.stock[name] = item
        with pytest.raises(Error, match="`colour`"):
            cart.stock["jam"] = Item(40)
        cart.stock["jam"] = Item(10 * cart.stock["jam"].count)

    def show(cart: NewCart) -> object:
        items = [cart.best, *cart.items, *(item for _, item in cart.stock.items())]
        return [cart.coupon, cart.cents, list(cart.history), [f"{item.count}{item.colour}" for item in items]]

    with deploy(NewCart) as carts:
        script(carts, fill)
    with deploy(Cart) as carts:
        script(carts, change)
    with deploy(NewCart, indexes={"coupon": "coupon"}) as carts:
        assert list(carts.index("coupon", timeout=PATIENCE)) == [("free", "ada")]
        assert script(carts, show) == ["free", 5, ["filled"], ["10red", "20", "2blue", "40pink", "4green"]]
    with deploy(Cart, version=2, upgrades={1: lambda old: {"cents": old["cents"], "coupon": "x"}}) as carts:
        script(carts, lambda cart: setattr(cart, "cents", 6))
    with deploy(NewCart, version=2, upgrades={1: dict}) as carts:
        assert script(carts, show) == ["", 6, [], ["0", "40pink", "4green"]]


@pytest.mark.skipif(not COMMAND.exists(), reason="the command line is not built")
def test_a_state_in_the_form_of_0_1_2_is_read_and_an_upgrade_fills_a_log(
    deploy: Deploy, node_of: NodeOf, cookie_file: Path, tmp_path: Path
) -> None:
    @dataclass
    class Listed(Scripted):
        history: list[str] = field(default_factory=list)
        stock: Map[str, NewItem] = field(default_factory=Map)

    def into_log(old: dict[str, Any]) -> object:
        history = Log[str]()
        for text in old["history"]:
            history.append(text)
        return {"history": history}

    # As 0.1.2 stores it: the tag, its version, the body's length, `Some`, the class's version and the JSON.
    released = b'\x06python\x01\x17\x01\x01\x14{"history":["held"]}'
    # No release wrote this file. It is a backup of format 1, assembled with those bytes as the state of `carts/ada`.
    backup = Path(__file__).parent / "golden/postcard-state.backup"
    assert released in backup.read_bytes()
    place = ["--node", "one", "--data-dir", str(tmp_path), "--shards", "1", "--copies", "1"]
    subprocess.run([str(COMMAND), "durable", "restore", str(backup), *place], check=True, timeout=PATIENCE)
    with node_of("one", data_dir=tmp_path, durable="one", shards=1) as node:
        node.wait_for_store(PATIENCE)
        towards = ["--cookie-file", str(cookie_file), "-p", node.address.rpartition(":")[2]]
        subprocess.run([str(COMMAND), *towards, "durable", "writable", "--yes"], check=True, timeout=PATIENCE)
    with deploy(Listed) as carts:
        assert script(carts, lambda cart: cart.history) == ["held"]
    with deploy(NewCart, version=2, upgrades={1: into_log}) as carts:
        assert script(carts, lambda cart: cart.history.append("raised")) == 1
        assert list(carts.rows("ada", "history")) == [(0, "held"), (1, "raised")]
    with deploy(Listed, version=2, is_refused=True) as carts, pytest.raises(CallFailed, match="is stored as a Log"):
        script(carts, lambda cart: None)


def restored(change: Callable[[Cart], object]) -> list[str]:
    """The items after a change by a class that lacks their colours."""
    items = [{"count": count, "colour": colour} for count, colour in enumerate("rgb")]
    unknown = Unknown()
    cart = unknown.read({"items": items, "named": {"a": items[0]}}, Cart)
    change(cart)
    plain = json.loads(unknown.restore(cart, {"stock"}))
    return [f"{item['count']}{item.get('colour', '')}" for item in [*plain["items"], *plain["named"].values()]]


@pytest.mark.parametrize(
    ("change", "items"),
    [
        (lambda cart: cart.items.reverse(), "2b 1g 0r 0r"),
        (lambda cart: cart.items.pop(1), "0r 2b 0r"),
        (lambda cart: cart.items.append(Item(1)), "0r 1g 2b 1 0r"),
        (lambda cart: setattr(cart.items[1], "count", 7), "0r 7g 2b 0r"),
        (lambda cart: setattr(cart, "items", [Item(0), Item(2), Item(1)]), "0r 2b 1g 0r"),
        (lambda cart: cart.named.update(a=Item(7), b=Item(8)), "0r 1g 2b 7r 8"),
        (lambda cart: cart.named.update(b=cart.items.pop(), a=cart.items.pop()), "0r 1g 2b"),
    ],
)
def test_an_unknown_field_stays_with_its_element(change: Callable[[Cart], object], items: str) -> None:
    assert restored(change) == items.split()


def test_an_unknown_field_with_no_clear_place_is_an_error() -> None:
    with pytest.raises(Error, match="has the field `colour`"):
        restored(lambda cart: setattr(cart, "items", [Item(7), Item(8), Item(9)]))


def test_an_object_does_not_inherit_from_the_one_that_it_replaces() -> None:
    with pytest.raises(Error, match="has the field `colour`"):
        restored(lambda cart: cart.items.__setitem__(1, Item(7)))


def test_a_new_object_in_a_field_inherits_nothing() -> None:
    unknown = Unknown()
    cart = unknown.read({"best": {"count": 1, "colour": "r"}}, Cart)
    cart.best = Item(7)
    with pytest.raises(Error, match="has the field `colour`"):
        unknown.restore(cart, {"stock"})


def test_a_register_keeps_the_fields_that_its_writer_lacks(node_of: NodeOf, tmp_path: Path) -> None:
    with node_of("one", data_dir=tmp_path, durable="one", shards=1) as node:
        node.wait_for_store(PATIENCE)
        old, new = node.registers("items", Item), node.registers("items", NewItem)
        new.set("a", NewItem(1, "red"))
        old.set("a", Item(2))
        node.atomically([old.part("a").set(Item(3))])
        old.set("a", Item(4), if_version=new.get("a").version)
        old.set("a", Item(5), if_version=old.get("a").version)
        assert new.get("a").value == NewItem(5, "red")


@pytest.mark.parametrize("has_type", [True, False])
def test_a_handler_keeps_the_fields_of_a_register(node_of: NodeOf, tmp_path: Path, has_type: bool) -> None:
    @dataclass
    class Shop:
        def restock(self, turn: Turn) -> None:
            if has_type:
                turn.set_register("stock", "blind", Item(2), of=Item)
            else:
                assert node.registers("stock", Item).get("read").value == Item(1)
                turn.set_register("stock", "read", Item(2))

    with node_of("one", data_dir=tmp_path, durable="one", shards=1) as node:
        shops, stock = node.serve_durable("shops", Shop), node.registers("stock", NewItem)
        stock.set("blind" if has_type else "read", NewItem(1, "red"), timeout=PATIENCE)
        changes = stock.watch()
        shops["a"].call("restock", timeout=PATIENCE)
        assert getattr(next(changes), "value", None) == NewItem(2, "red")


def test_a_write_without_a_type_has_the_one_that_its_process_has_declared(node_of: NodeOf, tmp_path: Path) -> None:
    @dataclass
    class Shop:
        def restock(self, turn: Turn) -> None:
            turn.set_register("declared", "a", Item(3))

    with node_of("one", data_dir=tmp_path, durable="one", shards=1) as node:
        shops, untyped = node.serve_durable("shops", Shop), node.registers("declared")
        node.registers("declared", Item)
        untyped.set("a", {"count": 1, "colour": "red"}, timeout=PATIENCE)
        untyped.set("a", Item(2), if_version=untyped.get("a").version)
        changes = untyped.watch()
        shops["a"].call("restock", timeout=PATIENCE)
        assert getattr(next(changes), "value", None) == {"count": 3, "colour": "red"}


def test_a_write_of_a_class_needs_the_type_of_its_registers(node_of: NodeOf, tmp_path: Path) -> None:
    @dataclass
    class Shop:
        def restock(self, turn: Turn) -> None:
            turn.set_register("typeless", "a", Item(3))

    with node_of("one", data_dir=tmp_path, durable="one", shards=1) as node:
        shops, untyped = node.serve_durable("shops", Shop), node.registers("typeless")
        untyped.set("a", {"count": 1, "colour": "red"}, timeout=PATIENCE)
        with pytest.raises(Error, match="of=Plan"):
            shops["a"].call("restock", timeout=PATIENCE)
        with pytest.raises(TypeError, match="need a type"):
            untyped.set("a", Item(2))
        assert untyped.get("a").value == {"count": 1, "colour": "red"}


@pytest.mark.parametrize("idempotency_key", [None, "once"])
@pytest.mark.parametrize("way", ["set", "part"])
def test_a_write_that_loses_every_race_keeps_the_latest_field(
    node_of: NodeOf, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, way: str, idempotency_key: str | None
) -> None:
    def run_after_a_newer_build(job: Any) -> str:
        colours.append(f"shade {len(colours)}")
        assert len(colours) < 10, "the write starves"
        with monkeypatch.context() as undisturbed:
            undisturbed.setattr(_blocking, "_run", run)
            new.set("a", NewItem(1, colours[-1]))
        return run(job)

    run = _blocking._run
    colours: list[str] = []
    with node_of("one", data_dir=tmp_path, durable="one", shards=1) as node:
        node.wait_for_store(PATIENCE)
        old, new = node.registers("raced", Item), node.registers("raced", NewItem)
        with monkeypatch.context() as racing:
            racing.setattr(_blocking, "_run", run_after_a_newer_build)
            if way == "set":
                old.set("a", Item(2), idempotency_key=idempotency_key)
            else:
                node.atomically([old.part("a").set(Item(2))], idempotency_key=idempotency_key)
        assert new.get("a").value == NewItem(2, colours[-1])


def test_a_handler_keeps_a_field_that_is_stored_before_its_write_arrives(node_of: NodeOf, tmp_path: Path) -> None:
    @dataclass
    class Shop:
        def restock(self, turn: Turn) -> None:
            turn.set_register("overtaken", "a", Item(2), of=Item)
            # The handler itself may only read.
            writer = threading.Thread(target=contextvars.Context().run, args=(stock.set, "a", NewItem(1, "red")))
            writer.start()
            writer.join()

    with node_of("one", data_dir=tmp_path, durable="one", shards=1) as node:
        shops, stock = node.serve_durable("shops", Shop), node.registers("overtaken", NewItem)
        node.wait_for_store(PATIENCE)
        changes = stock.watch()
        shops["a"].call("restock", timeout=PATIENCE)
        assert [getattr(next(changes), "value", None) for _ in range(2)] == [NewItem(1, "red"), NewItem(2, "red")]


def test_asyncio_keeps_fields_and_a_repeated_write_changes_nothing(
    node_of: NodeOf, tmp_path: Path, cookie_file: Path
) -> None:
    async def write() -> None:
        async with aio.Client(node.address, cookie_file=cookie_file) as client:
            old, new = client.registers("repeated", Item), client.registers("repeated", NewItem)
            await new.set("a", NewItem(1, "red"), timeout=PATIENCE)
            version = await old.set("a", Item(2), idempotency_key="once")
            await client.atomically([old.part("a").set(Item(3))])
            assert (await new.get("a")).value == NewItem(3, "red")
            await new.set("a", NewItem(4, "blue"))
            assert await old.set("a", Item(2), idempotency_key="once") == version
            assert (await new.get("a")).value == NewItem(4, "blue")

    with node_of("one", data_dir=tmp_path, durable="one", shards=1) as node:
        asyncio.run(write())


@dataclass
class Cat:
    name: str
    lives: int


@dataclass
class Dog:
    name: str
    friend: "Dog | None" = None
    kind: Literal["dog"] = "dog"


class Plan(pydantic.BaseModel):
    seat_count: int = pydantic.Field(alias="seats")


class OpenPlan(pydantic.BaseModel, extra="allow"):
    seats: int


def test_a_node_tells_unknown_fields_from_removed_keys_and_other_classes(node_of: NodeOf, tmp_path: Path) -> None:
    extra = {"extra": [10**50, 1e-07, 0.1, -1, 'é"', None, {"b": 1, "a": 2}]}
    cat = {"name": "bo", "lives": 9}
    dog = {"name": "bo", "friend": None, "kind": "dog"}
    cases: list[tuple[Any, object, object, object]] = [
        (dict[str, Item], {"a": extra, "b": {}}, {"a": Item(2)}, {"a": {"count": 2} | extra}),
        (list[Item], [{"count": 1} | extra], [Item(2), Item(1)], [{"count": 2}, {"count": 1} | extra]),
        (tuple[int, Cat], [1, cat | extra], (2, Cat("bo", 9)), [2, cat | extra]),
        (Cat | Dog, cat | extra, Cat("bo", 8), cat | {"lives": 8} | extra),
        (Cat | Dog, cat | extra, Dog("bo"), dog),
        (list[Cat | Dog], [cat | extra], [Cat("bo", 8)], [cat | {"lives": 8} | extra]),
        (list[Cat | Dog], [cat | extra], [Dog("bo")], [dog]),
        (Dog, dog | {"friend": dog | extra}, Dog("bo", Dog("bo")), dog | {"friend": dog | extra}),
        (Dog, dog | {"kind": "wolf"} | extra, Dog("bo"), dog),
        (Cat, extra, Cat("bo", 9), cat),
        (Plan, {"seats": 1} | extra, Plan(seats=2), {"seats": 2} | extra),
        (OpenPlan, {"seats": 1} | extra, OpenPlan(seats=2), {"seats": 2}),
    ]
    with node_of("one", data_dir=tmp_path, durable="one", shards=1) as node:
        untyped = node.registers("shapes")
        for of, stored, written, merged in cases:
            untyped.set("a", stored, timeout=PATIENCE)
            node.registers("shapes", of).set("a", written)
            assert json.dumps(untyped.get("a").value) == json.dumps(merged), of


def test_a_write_in_doubt_fails_and_an_edit_in_place_does_not(node_of: NodeOf, tmp_path: Path) -> None:
    with node_of("one", data_dir=tmp_path, durable="one", shards=1) as node:
        old, new = node.registers("lists", list[Item]), node.registers("lists", list[NewItem])
        new.set("a", [NewItem(1, "red"), NewItem(2, "blue")], timeout=PATIENCE)
        with pytest.raises(Error, match="`colour`"):
            old.set("a", [Item(7)])
        with pytest.raises(Error, match="`colour`"):
            node.atomically([old.part("a").set([Item(7)])])
        items = old.get("a").value
        assert items is not None
        del items[0]
        for count in (7, 8):
            items[0].count = count
            old.set("a", items)
        assert new.get("a").value == [NewItem(8, "blue")]


def test_an_object_that_was_read_keeps_a_field_that_was_stored_since(node_of: NodeOf, tmp_path: Path) -> None:
    with node_of("one", data_dir=tmp_path, durable="one", shards=1) as node:
        old, untyped = node.registers("edited", Item), node.registers("edited")
        untyped.set("a", {"count": 1, "colour": "red"}, timeout=PATIENCE)
        item = old.get("a").value
        assert item is not None
        untyped.set("a", {"count": 1, "colour": "red", "size": 9})
        for _ in range(2):
            old.set("a", item, idempotency_key="once")
        assert untyped.get("a").value == {"count": 1, "colour": "red", "size": 9}


def test_a_value_under_a_key_inherits_nothing_if_a_text_has_changed() -> None:
    @dataclass
    class Contact:
        label: str
        address: str

    unknown = Unknown()
    unknown.read({"label": "work", "address": "ada", "is_verified": True}, Contact)
    with pytest.raises(Error, match="`is_verified`"):
        unknown.restore(Contact("work", "eve"))


def test_a_first_state_is_stored_if_it_has_the_time_or_one_of_few_values(deploy: Deploy) -> None:
    sides = itertools.cycle("aaab")
    coupons: dict[str, Callable[[], object]] = {
        "coin": lambda: next(sides),
        "constant": lambda: date(2001, 1, 1),
        "date": date.today,
        "seconds": lambda: int(time.time()),
    }
    SCRIPTS.append(lambda cart: cart.coupon)
    with deploy(NewCart, begin=lambda key: NewCart(str(coupons[key]()))) as carts:
        for key in coupons:
            carts[key].call("script", timeout=PATIENCE)
        assert list(carts.keys()) == ["coin", "date", "seconds"]


@pytest.mark.parametrize(("of", "key"), [(float, 1.0), (str, "1"), (tuple[int, int], (1, 0))])
def test_a_map_whose_keys_have_changed_their_type_fails_by_name(deploy: Deploy, of: Any, key: object) -> None:
    def shelf(keys: Any) -> type:
        return make_dataclass("Shelf", [("rows", Map[keys, int], field(default_factory=Map))], bases=(Scripted,))

    with deploy(shelf(int)) as shelves:
        script(shelves, lambda shelf: shelf.rows.__setitem__(1, 7))
    uses: list[Callable[[Any], object]] = [
        lambda shelf: shelf.rows.get(key),
        lambda shelf: shelf.rows.pop(key, None),
        lambda shelf: shelf.rows.__setitem__(key, 8),
        lambda shelf: list(shelf.rows.items(key)),
    ]
    with deploy(shelf(of), is_refused=True) as shelves:
        for use in uses:
            with pytest.raises(CallFailed, match="writes differently"):
                script(shelves, use)
