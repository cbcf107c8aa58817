"""The next turn of a durable server sees what the last one wrote, or that one fails."""

import functools
import uuid
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, ClassVar

import pytest

from clusterluck import CallFailed, Node, Turn
from conftest import NodeOf

PATIENCE = 60


@dataclass(eq=False)
class Lot:
    price: float = 0


@dataclass
class RareLot(Lot):
    year: int = 0


@dataclass
class Auction:
    bids: dict[Any, Any] = field(default_factory=dict)
    counts: dict[int, int] = field(default_factory=dict)
    lots: list[Lot] = field(default_factory=lambda: [Lot()])
    note: Any = field(default=None, compare=False)
    limit: ClassVar[int] = 3

    @functools.cached_property
    def size(self) -> int:
        return len(self.lots)

    def script(self, turn: Turn) -> object:
        return SCRIPTS[turn.key](self, turn)


Script = Callable[[Auction, Turn], object]
SCRIPTS: dict[str, Script] = {}


@pytest.fixture(scope="module")
def house(cookie_file: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    folder = tmp_path_factory.mktemp("house")
    with Node("house", cookie_file=cookie_file, data_dir=folder, durable="house", shards=1) as node:
        node.serve_durable("auctions", Auction)
        node.wait_for_store(PATIENCE)
        yield node


def script(house: Node, key: str, body: Script) -> Any:
    SCRIPTS[key] = body
    return house.durable("auctions")[key].call("script", timeout=PATIENCE)


def test_a_class_attribute_that_is_no_field_is_rejected(house: Node) -> None:
    @dataclass
    class Counter:
        total = 0

    class Undecorated(Auction):
        total: int = 0

    for server in (Counter, Undecorated):
        with pytest.raises(TypeError, match=rf"{server.__name__}\.total is not a field"):
            house.serve_durable(server.__name__, server)


@pytest.mark.parametrize(
    ("write", "reason"),
    [
        (lambda auction: setattr(auction, "total", 1), "Auction.total is not a field"),
        (lambda auction: setattr(auction, "limit", 4), "Auction.limit is not a field"),
        (lambda auction: setattr(auction.lots[0], "prize", 1), "Auction.lots[0].prize is not a field"),
        (lambda auction: auction.bids.update({7: 1}), "Auction.bids would change"),
        (lambda auction: auction.bids.update({7: 1, "7": 1}), "Auction.bids would change"),
        (lambda auction: auction.bids.update(ada={1}), "Auction.bids['ada'] would change"),
        (lambda auction: auction.counts.update({"7": 1}), "Auction.counts would change"),
        (lambda auction: auction.lots.append(RareLot()), "Auction.lots[1] would change"),
        (lambda auction: auction.lots.append(Lot(2**53 + 1)), "Auction.lots[1].price would change"),
        (lambda auction: setattr(auction, "note", (1, 2)), "Auction.note would change"),
        (lambda auction: setattr(auction, "note", Lot()), "Auction.note would change"),
    ],
)
def test_a_write_that_would_be_lost_rolls_the_turn_back(
    house: Node, write: Callable[[Auction], object], reason: str
) -> None:
    key = uuid.uuid4().hex

    def body(auction: Auction, turn: Turn) -> None:
        turn.remind("later", 3_600, "script")
        write(auction)

    with pytest.raises(CallFailed) as failed:
        script(house, key, body)
    assert f"TypeError: {reason}" in str(failed.value)
    assert failed.value.executed == "no"
    assert not list(house.durable("auctions").keys(key))


def test_a_write_that_leaves_the_json_as_it_was_is_checked_too(house: Node) -> None:
    script(house, "same", lambda auction, turn: auction.bids.update({"7": 1}))
    with pytest.raises(CallFailed, match=r"Auction\.bids would change"):
        script(house, "same", lambda auction, turn: setattr(auction, "bids", {7: 1}))


def test_what_survives_is_stored_and_private_attributes_last_one_turn(house: Node) -> None:
    def write(auction: Auction, turn: Turn) -> object:
        auction.counts.update({7: 2**70, 1: 0})
        auction.lots.append(Lot(2))
        vars(auction)["_scratch"] = object()
        return auction.size

    def read(auction: Auction, turn: Turn) -> object:
        return [list(auction.counts.items()), auction.lots[1].price, hasattr(auction, "_scratch")]

    assert script(house, "kept", write) == 2
    assert script(house, "kept", read) == [[[7, 2**70], [1, 0]], 2, False]


def test_a_read_stores_a_generated_default(node_of: NodeOf, tmp_path: Path) -> None:
    @dataclass
    class Session:
        token: str = field(default_factory=lambda: uuid.uuid4().hex)

        def get(self) -> object:
            return self

    @dataclass
    class Salted(Session):
        salt: str = field(default_factory=lambda: uuid.uuid4().hex)

    seen = []
    for server in (Session, Salted):
        with node_of("one", data_dir=tmp_path, durable="one", shards=1) as node:
            ada = node.serve_durable("sessions", server)["ada"]
            seen.append(ada.call("get", timeout=PATIENCE))
            assert ada.call("get", timeout=PATIENCE) == seen[-1]
    assert seen[0]["token"] == seen[1]["token"]
