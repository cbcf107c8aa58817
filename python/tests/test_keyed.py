"""One Python object for each key."""

import threading
from collections import Counter
from dataclasses import dataclass, field, make_dataclass
from pathlib import Path

import pytest

from clusterluck import Client, Error, Node
from conftest import NodeOf


@dataclass
class Cart:
    items: list[str] = field(default_factory=list)

    def put(self, item: str) -> int:
        self.items.append(item)
        return len(self.items)

    def count(self) -> int:
        return len(self.items)

    def merge(self, other: "Cart") -> "Cart":
        return Cart(self.items + other.items)


def test_a_key_keeps_its_state_when_its_node_leaves(node_of: NodeOf, cookie_file: Path) -> None:
    one = node_of("one")
    one.serve_keyed("carts", Cart)
    two = node_of("two", meet=one.address, within=10)
    two.serve_keyed("carts", Cart)
    keys = [f"user:{number}" for number in range(20)]
    with Client([one.address, two.address], cookie_file=cookie_file) as luck:
        for key in keys:
            assert luck.keyed("carts", key).call("put", "apple") == 1
        two.close()
        for key in keys:
            assert luck.keyed("carts", key).call("put", "pear") == 2


def test_two_states_of_a_key_become_one(node_of: NodeOf) -> None:
    one, two = node_of("one"), node_of("two")
    for node, item in [(one, "apple"), (two, "pear")]:
        node.serve_keyed("carts", Cart)
        assert node.keyed("carts", "user:42").call("put", item) == 1
    two.meet(one.address)
    while one.keyed("carts", "user:42").call("count") != 2:
        pass  # the two have to hear of each other's keys first
    two.leave()
    assert one.keyed("carts", "user:42").call("put", "plum") == 3


def test_only_a_dataclass_can_move(node_of: NodeOf) -> None:
    with pytest.raises(TypeError, match="must be a dataclass"):
        node_of("one").serve_keyed("words", str)


@pytest.mark.parametrize("kind", [Path, list[Path | None], Counter[str], dict[tuple[int, int], str]])
def test_a_state_that_would_not_come_back_is_refused(snake: Node, kind: object) -> None:
    with pytest.raises(TypeError, match="Diary.days"):
        snake.serve_keyed("diaries", make_dataclass("Diary", [("days", kind)]))


@dataclass
class Tally:
    parts: "list[Tally]" = field(default_factory=list)
    total: int = field(default=0, init=False)

    def add(self) -> int:
        self.total += 1
        return self.total


def test_a_key_moves_with_all_its_fields(node_of: NodeOf) -> None:
    one = node_of("one")
    one.serve_keyed("tallies", Tally)
    two = node_of("two", meet=one.address, within=10)
    two.serve_keyed("tallies", Tally)
    key = next(key for key in map(str, range(100)) if two.owners(key) == ["two"])
    two.keyed("tallies", key).cast("add")
    two.close()
    assert one.keyed("tallies", key).call("add") == 2


def test_a_kind_that_is_refused_leaves_the_first_of_its_name(node_of: NodeOf) -> None:
    one = node_of("one")
    one.serve_keyed("carts", Cart)
    with pytest.raises(Error, match="carts"):
        one.serve_keyed("carts", Tally)
    assert one.keyed("carts", "user:42").call("put", "apple") == 1


def test_a_merge_that_returns_nothing_leaves_one_of_the_states(node_of: NodeOf) -> None:
    merged = threading.Event()

    class InPlace(Cart):
        def merge(self, other: Cart) -> None:  # type: ignore[override]
            self.items += other.items
            merged.set()

    one, two = node_of("one"), node_of("two")
    for node in (one, two):
        node.serve_keyed("carts", InPlace)
        node.keyed("carts", "user:42").call("put", "apple")
    two.meet(one.address)
    assert merged.wait(20)
    assert one.keyed("carts", "user:42").call("count") == 1
