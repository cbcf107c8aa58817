"""A write without a type tells another version of its class from another class."""

from collections.abc import Iterator
from dataclasses import dataclass, make_dataclass
from pathlib import Path
from typing import Any

import pytest

from clusterluck import Error, Node, Turn
from conftest import NodeOf

PATIENCE = 60

OldPlan = make_dataclass("Plan", [("seats", int)])
NewPlan = make_dataclass("Plan", [("seats", int), ("limit", int)])
Trial = make_dataclass("Trial", [("seats", int)])
Box = make_dataclass("Box", [("contents", Any)])


@pytest.fixture
def node(node_of: NodeOf, tmp_path: Path) -> Iterator[Node]:
    with node_of("one", data_dir=tmp_path, durable="one", shards=1) as node:
        node.wait_for_store(PATIENCE)
        yield node


def test_each_way_to_write_keeps_the_field_of_a_newer_class(node: Node) -> None:
    @dataclass
    class Shop:
        def sell(self, turn: Turn) -> None:
            turn.set_register("untyped", "a", OldPlan(4))

    shops, plans = node.serve_durable("shops", Shop), node.registers("untyped")
    plans.set("a", NewPlan(1, 900), if_absent=True)
    plans.set("a", OldPlan(2))
    plans.set("a", plans.get("a").value)
    node.atomically([plans.part("a").set(OldPlan(3))])
    changes = plans.watch()
    shops["a"].call("sell", timeout=PATIENCE)
    assert getattr(next(changes), "value", None) == {"seats": 4, "limit": 900}


def test_only_a_class_of_the_same_name_inherits_a_field(node: Node) -> None:
    cases: list[tuple[object, object, object]] = [
        (NewPlan(1, 900), Trial(2), {"seats": 2}),
        (NewPlan(1, 900), {"seats": 2}, {"seats": 2}),
        ({"seats": 1, "limit": 900}, OldPlan(2), {"seats": 2}),
        ([NewPlan(1, 900), Trial(1)], [Trial(2)], [{"seats": 2}]),
        ([NewPlan(1, 900)], [OldPlan(2), OldPlan(1)], [{"seats": 2}, {"seats": 1, "limit": 900}]),
        ({"a": NewPlan(1, 900), "b": 1}, {"a": OldPlan(2)}, {"a": {"seats": 2, "limit": 900}}),
    ]
    plans = node.registers("untyped")
    for stored, written, merged in cases:
        plans.remove("a")
        plans.set("a", stored)
        plans.set("a", written)
        assert plans.get("a").value == merged


def test_a_write_that_cannot_keep_a_newer_field_fails(node: Node) -> None:
    boxes = node.registers("untyped")
    boxes.set("a", Box(NewPlan(1, 900)))
    with pytest.raises(Error, match="`limit`"):
        boxes.set("a", Box(OldPlan(2)))
    assert boxes.get("a").value == {"contents": {"seats": 1, "limit": 900}}
