"""A program that would lose or hide stored data is refused at its start."""

import asyncio
import enum
import threading
from dataclasses import dataclass, field, make_dataclass
from pathlib import Path
from typing import Any, Literal, NamedTuple, TypedDict

import pydantic
import pytest

from clusterluck import CallFailed, Client, DeployRefused, Feed, Log, Map, Node, Program, _structure, aio
from clusterluck._stored import StateClass
from conftest import NodeOf
from deploying import Customer, Loan, Scripted, Start, fill, script, to_accept
from deploying import start as start
from waiting import PATIENCE, until


@dataclass
class Renamed(Scripted):
    cents: int = 0
    blocked_for: str | None = None
    notes: Log[str] = field(default_factory=Log)
    loans: Map[int, Loan] = field(default_factory=Map)


class Aliased(Scripted, pydantic.BaseModel):
    cents: int = 0
    blocked_for: str | None = pydantic.Field(None, validation_alias=pydantic.AliasChoices("blocked_for", "blocked"))
    notes: Log[str] = pydantic.Field(default_factory=Log)
    loans: Map[int, Loan] = pydantic.Field(default_factory=Map)


@dataclass
class WithHistory(Scripted):
    cents: int = 0
    blocked: str | None = None
    history: Log[str] = field(default_factory=Log)
    loans: Map[int, Loan] = field(default_factory=Map)


def test_a_renamed_optional_field_is_refused_until_it_has_an_alias(start: Start) -> None:
    fill(start)
    with start() as node:
        with pytest.raises(DeployRefused, match="`blocked` is gone and `blocked_for` is new") as refused:
            node.serve_durable("customers", Renamed, changes=Feed())
        assert 'node.retire("customers.blocked")' in str(refused.value)
        assert "serde" not in str(refused.value)
        customers = node.serve_durable("customers", Aliased, changes=Feed())
        assert script(customers, lambda customer: customer.blocked_for) == "fraud"


def test_a_list_that_becomes_a_set_is_refused(start: Start) -> None:
    def post(tags: Any, empty: Any) -> type:
        return make_dataclass("Post", [("tags", tags, field(default_factory=empty))], bases=(Scripted,))

    with start() as node:
        script(node.serve_durable("posts", post(list[int], list)), lambda it: it.tags.extend([7, 7]))
    with start() as node, pytest.raises(DeployRefused, match="`tags` has changed from a list to a set"):
        node.serve_durable("posts", post(set[int], set))


def test_a_retired_field_may_go_while_another_comes(start: Start) -> None:
    fill(start)
    with start() as node:
        node.retire("customers.blocked")
        assert script(node.serve_durable("customers", Renamed), lambda it: [it.cents, it.blocked_for]) == [5, None]


def test_an_operator_accepts_a_refused_change_by_its_id(start: Start) -> None:
    fill(start)
    with start() as node:
        with pytest.raises(DeployRefused) as refused:
            node.serve_durable("customers", Renamed)
        kind, id = to_accept(refused.value)
        with pytest.raises(CallFailed):
            node.accept(kind, "no id")
        node.accept(kind, id)
        assert script(node.serve_durable("customers", Renamed), lambda customer: customer.blocked_for) is None


def test_a_renamed_log_is_refused_until_an_upgrade_moves_it(start: Start) -> None:
    fill(start)
    with start() as node:
        with pytest.raises(DeployRefused, match="`notes` is gone and `history` is new"):
            node.serve_durable("customers", WithHistory)
        with pytest.raises(DeployRefused, match="upgrades"):
            node.serve_durable("customers", WithHistory, version=2)
        upgrades = {1: lambda old: old | {"history": old["notes"]}}
        customers = node.serve_durable("customers", WithHistory, version=2, upgrades=upgrades)
        assert script(customers, lambda customer: list(customer.history)) == ["joined"]


def test_a_renamed_kind_is_refused_by_run_until_the_old_one_is_retired(start: Start) -> None:
    fill(start)
    with start() as node:
        clients = node.serve_durable("clients", Customer)
        with pytest.raises(CallFailed):
            clients["ada"].call("join", 1, timeout=0.2)
        with pytest.raises(DeployRefused, match=r'node\.retire\("customers"\)'):
            node.run()
        node.retire("customers")
        assert script(node.serve_durable("clients", Renamed), lambda customer: customer.blocked_for) is None


def test_asyncio_refuses_a_renamed_kind_too(start: Start, cookie_file: Path, tmp_path: Path) -> None:
    async def run() -> None:
        async with aio.Node("one", cookie_file=cookie_file, data_dir=tmp_path / "one", durable="one") as node:
            node.node.serve_durable("clients", Customer)
            await node.run()

    fill(start)
    with pytest.raises(DeployRefused, match="`customers`"):
        asyncio.run(run())


def test_a_new_kind_may_be_declared_before_a_stored_one(start: Start) -> None:
    fill(start)
    with start() as node:
        guests, customers = node.serve_durable("guests", Customer), node.serve_durable("customers", Customer)
        assert [script(kind, lambda customer: customer.cents) for kind in (guests, customers)] == [0, 5]
        threading.Timer(0.2, node.close).start()
        node.run()


def test_a_rollback_passes_and_never_reads_a_renamed_field_as_none(start: Start) -> None:
    fill(start, ada=5, bob=7)
    with start() as node:
        script(node.serve_durable("customers", Aliased), lambda customer: setattr(customer, "cents", 6))
    with start() as node:
        customers = node.serve_durable("customers", Customer)
        assert script(customers, lambda customer: customer.blocked, "bob") == "fraud"
        with pytest.raises(CallFailed, match="cannot be read by this program"):
            script(customers, lambda customer: customer.blocked)


def test_a_kind_without_keys_may_change_freely(start: Start) -> None:
    with start() as node:
        assert script(node.serve_durable("customers", Customer), lambda customer: customer.cents) == 0
    with start() as node:
        assert script(node.serve_durable("customers", Renamed), lambda customer: customer.cents) == 0


def test_a_refused_node_of_a_cluster_takes_no_turn_while_the_others_serve(
    node_of: NodeOf, cookie_file: Path, tmp_path: Path
) -> None:
    def join(id: str, server: type, *others: Node) -> Node:
        seeds = [other.address for other in others]
        node = node_of(id, data_dir=tmp_path / id, durable="a", shards=4, meet=seeds, within=60 if seeds else None)
        node.serve_durable("customers", server)
        return node

    def refusal() -> str | None:
        try:
            c.wait_for_store(1)
        except CallFailed as failed:
            return failed.reason if "is gone" in failed.reason else None
        return None

    b = join("b", Customer)
    c = join("c", Customer, b)
    a = join("a", Customer, b, c)
    keys = [f"key{number}" for number in range(16)]
    with Client([a.address, b.address], cookie_file=cookie_file) as luck:
        customers = luck.durable("customers")
        for key in keys:
            customers[key].call("join", 5, timeout=PATIENCE)
        c.close()
        c = join("c", Renamed, a, b)
        reason = until(refusal)
        assert {script(customers, lambda customer: customer.blocked, key) for key in keys} == {"fraud"}
        luck.accept(*to_accept(reason))
        until(lambda: refusal() is None)
        c.wait_for_store(PATIENCE)


def record(*fields: Any, name: str = "Record") -> type:
    """A dataclass whose fields with only a name and a type have a default."""
    given: list[Any] = [(*each, None)[:3] for each in fields]
    return make_dataclass(name, given, bases=(Scripted,), kw_only=True)


def model(**fields: Any) -> Any:
    return pydantic.create_model("Model", **fields)


def holding(of: Any) -> type:
    """A state with one more field, which the stored key leaves empty."""
    is_collection = getattr(of, "__origin__", None) in (Log, Map)
    part = ("part", of, field(default_factory=of)) if is_collection else ("part", of | None)
    return record(("count", int, 0), part)


class Point(NamedTuple):
    x: int
    y: int


class Sized(TypedDict):
    size: int


class Coloured(Sized):
    colour: str


class MaybeColoured(Sized, total=False):
    colour: str


Colour = enum.Enum("Colour", {"RED": "red", "BLUE": "blue"})  # type: ignore[misc, unused-ignore]
A, B = ("a", str | None), ("b", str | None)
EITHER = pydantic.AliasChoices("b", "a")

EDITS: dict[str, tuple[Any, Any, str | None]] = {
    "nested-rename": (record(A), record(B), "`part.a` is gone"),
    "rename-in-a-list": (list[record(A)], list[record(B)], "`part.a` is gone"),  # type: ignore[misc]
    "rename-in-a-row": (Map[str, record(A)], Map[str, record(B)], "`part.a` is gone"),  # type: ignore[misc]
    "rename-in-an-entry": (Log[record(A)], Log[record(B)], "`part.a` is gone"),  # type: ignore[misc]
    "rename-in-a-model": (model(a=(int, 0)), model(b=(int, 0)), "`part.a` is gone"),
    "new-stored-name": (model(a=(int, 0)), model(a=(int, pydantic.Field(0, alias="b"))), "`part.a` is gone"),
    "required-field": (record(A), record(A, ("b", int, field())), "b`"),
    "required-option": (record(A), record(A, ("b", int | None, field())), "b`"),
    "required-in-a-model": (model(a=(int, 0)), model(a=(int, 0), b=(int, ...)), "b`"),
    "required-key": (Sized, Coloured, "colour`"),
    "type": (int, str, "part"),
    "key-of-a-map": (Map[int, str], Map[str, str], "part"),
    "log-to-map": (Log[str], Map[int, str], "part"),
    "longer-tuple": (tuple[int, int], tuple[int, int, int], "part"),
    "longer-named-tuple": (Point, tuple[int, int, int], "part"),
    "removed-member": (Colour, Literal["red"], "blue"),
    "class-name": (record(A), record(A, name="Other"), None),
    "addition": (record(A), record(A, B), None),
    "removal": (record(A, B), record(A), None),
    "order": (record(A, B), record(B, A), None),
    "optional": (record(("a", int, 0)), record(("a", int | None)), None),
    "optional-key": (Sized, MaybeColoured, None),
    "not-initialised": (record(A), record(A, ("b", int, field(init=False))), None),
    "added-member": (Colour, Literal["red", "blue", "green"], None),
    "named-tuple": (tuple[int, int], Point, None),
    "to-a-model": (record(A), model(a=(str | None, None)), None),
    "kept-stored-name": (model(a=(int, 0)), model(b=(int, pydantic.Field(0, alias="a"))), None),
    "alias": (model(a=(int, 0)), model(b=(int, pydantic.Field(0, validation_alias=EITHER))), None),
    "root-model": (list[int], pydantic.RootModel[list[int]], None),
    "union": (int, int | str, None),
}
"""The type of a field before and after, and a part of the refusal."""


def test_each_edit_of_a_class_passes_or_is_refused_as_the_check_foretells(start: Start) -> None:
    program = Program()
    outcomes: dict[str, str | None] = {}
    with start() as node:
        for kind, (before, after, _) in EDITS.items():
            script(node.serve_durable(kind, holding(before)), lambda state: setattr(state, "count", 1))
            program.serve_durable(kind, holding(after))
        foretold = "\n".join(node.check_deploy(program).refusals)
    with start() as node:
        for kind, (_, after, reason) in EDITS.items():
            try:
                node.serve_durable(kind, holding(after))
                outcomes[kind] = None
            except DeployRefused as refused:
                outcomes[kind] = reason if reason and reason in str(refused) else str(refused)
    assert outcomes == {kind: reason for kind, (_, _, reason) in EDITS.items()}
    assert [kind for kind in EDITS if f"`{kind}`:" in foretold] == [kind for kind in EDITS if outcomes[kind]]


def test_a_gap_in_the_upgrades_cuts_off_the_versions_before_it() -> None:
    assert _structure.for_deploy(StateClass(Customer, None, 5, {1: dict, 3: dict, 4: dict}))[:2] == (5, [3, 4])


def test_a_class_with_an_exponential_description_is_served(start: Start) -> None:
    level: Any = int
    for _ in range(14):
        level = model(**{name: (level | None, None) for name in "abcd"})
    with start() as node:
        assert script(node.serve_durable("trees", holding(level)), lambda tree: tree.count) == 0
