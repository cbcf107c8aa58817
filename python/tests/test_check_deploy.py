"""`check_deploy` reads the stored values with the classes of a program that is not deployed yet."""

import asyncio
import threading
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Literal

import pydantic
import pytest

from clusterluck import Client, DeployCheck, Log, Map, Node, Program, aio
from deploying import Customer, Loan, Scripted, script
from test_deploys import Aliased, Renamed
from waiting import PATIENCE


@dataclass
class Note(Scripted):
    """No description shows what it holds."""

    about: Any = None
    marks: Map[Any, Any] = field(default_factory=Map)


@pytest.fixture(scope="module")
def shop(cookie_file: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    def note(note: Note) -> None:
        note.about = {"title": "Alien", "days": 3}
        note.marks["one"] = 1

    folder = tmp_path_factory.mktemp("shop")
    with Node("shop", cookie_file=cookie_file, data_dir=folder, durable="shop", shards=2) as node:
        customers = node.serve_durable("customers", Customer)
        for cents, key in enumerate(["ada", "bob", "eve"]):
            customers[key].call("join", cents, timeout=PATIENCE)
        customers["eve"].call("join_later", 7)
        script(node.serve_durable("notes", Note), note)
        yield node


@pytest.fixture(scope="module")
def client(shop: Node, cookie_file: Path) -> Iterator[Client]:
    with Client(shop.address, cookie_file=cookie_file) as luck:
        yield luck


def program(customer: type = Customer, note: type = Note, **settings: Any) -> Program:
    declared = Program()
    declared.serve_durable("customers", customer, indexes={"cents": "cents"}, **settings)
    declared.serve_durable("notes", note)
    return declared


def test_the_running_program_is_clean_for_a_client_and_a_node(client: Client, shop: Node) -> None:
    reports: list[tuple[int, int, threading.Thread]] = []
    check = client.check_deploy(
        program(), progress=lambda so_far, keys: reports.append((so_far.values, keys, threading.current_thread()))
    )
    assert check.is_clean, check
    assert (check.unreadable, check.losing, check.examples, check.refusals) == (0, 0, [], [])
    assert check.values >= 4 + 3 + 3 + 1 + 1  # states, entries, rows of two maps, and a reminder
    assert reports[-1] == (check.values, 4, threading.current_thread())
    assert shop.check_deploy(program()) == check


def test_a_renamed_field_is_unclean_until_it_has_an_alias_or_is_retired(client: Client) -> None:
    @dataclass
    class Handling(Renamed):
        def join(self, cents: int) -> None: ...

    class AliasedHandling(Aliased):
        def join(self, cents: int) -> None: ...

    renamed = program(Handling)
    check = client.check_deploy(renamed)
    assert (check.is_clean, check.unreadable, check.losing, len(check.refusals)) == (False, 0, 3, 1)
    assert "`blocked` is gone" in str(check)
    renamed.retire("customers.blocked")
    check = client.check_deploy(renamed)
    assert check.is_clean, check
    check = client.check_deploy(program(AliasedHandling))
    assert (check.is_clean, check.losing) == (True, 0), check


def test_a_renamed_kind_is_unclean_until_it_is_retired(client: Client) -> None:
    renamed = Program()
    renamed.serve_durable("clients", Customer)
    renamed.serve_durable("notes", Note)
    assert "`customers`" in "".join(client.check_deploy(renamed).refusals)
    renamed.retire("customers")
    assert client.check_deploy(renamed).is_clean


def test_upgrades_are_applied_and_a_moved_log_is_read_with_its_new_type(client: Client) -> None:
    def upgraded(entry: Any) -> Program:
        @dataclass
        class Account:
            mills: int = 0
            history: Log[entry] = field(default_factory=Log)
            loans: Map[int, Loan] = field(default_factory=Map)

            def join(self, cents: int) -> None: ...

        upgrades = {1: lambda old: {"mills": 10 * old["cents"], "history": old["notes"]}}
        return program(Account, version=2, upgrades=upgrades)

    check = client.check_deploy(upgraded(str))
    assert check.is_clean, check
    check = client.check_deploy(upgraded(int))
    assert (check.is_clean, check.unreadable) == (False, 3), check


def test_an_upgrade_that_raises_names_its_key(client: Client) -> None:
    check = client.check_deploy(program(version=2, upgrades={1: lambda old: old | {"cents": 6 // old["cents"]}}))
    assert (check.is_clean, check.unreadable, check.refusals) == (False, 1, [])
    assert "ada" in check.examples[0]
    assert "ZeroDivisionError" in check.examples[0]


@dataclass
class StricterState(Customer):
    def __post_init__(self) -> None:
        if self.cents == 1:
            raise ValueError("too few cents")


class ShortLoan(pydantic.BaseModel):
    film: str = ""
    days: int = pydantic.Field(0, le=2)


@dataclass
class StricterRow(Customer):
    loans: Map[int, ShortLoan] = field(default_factory=Map)  # type: ignore[assignment]


@dataclass
class StricterMessage(Customer):
    def join(self, cents: Literal[0]) -> None: ...  # type: ignore[override]


@dataclass
class StricterKey(Note):
    marks: Map[int, Any] = field(default_factory=Map)


@pytest.mark.parametrize(
    ("stricter", "count", "words"),
    [
        (program(StricterState), 1, ["bob", "too few cents"]),
        (program(StricterRow), 3, ["loans", "days"]),
        (program(StricterMessage), 1, ["eve", "join"]),
        (program(note=StricterKey), 1, ["marks", "expected int"]),
    ],
)
def test_a_value_that_no_description_rejects_is_found(
    client: Client, stricter: Program, count: int, words: list[str]
) -> None:
    check = client.check_deploy(stricter)
    assert (check.is_clean, check.unreadable, check.refusals) == (False, count, []), check
    assert [word for word in words if word not in check.examples[0]] == [], check


def test_a_rename_that_no_description_shows_is_found(client: Client) -> None:
    @dataclass
    class Typed(Note):
        about: Loan | int = 0

    check = client.check_deploy(program(note=Typed))
    assert (check.is_clean, check.renamed, check.refusals) == (False, 1, []), check
    assert "title" in check.examples[0]


def test_an_exception_in_progress_ends_the_check_and_another_one_works(client: Client) -> None:
    def interrupt(_: DeployCheck, __: int) -> None:
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        client.check_deploy(program(), progress=interrupt)
    assert client.check_deploy(program()).is_clean


def test_asyncio_runs_two_checks_at_once(shop: Node, cookie_file: Path) -> None:
    async def check() -> list[int]:
        async with aio.Client(shop.address, cookie_file=cookie_file) as luck:
            checks = await asyncio.gather(luck.check_deploy(program()), luck.check_deploy(program(StricterRow)))
            return [each.unreadable for each in checks]

    assert asyncio.run(check()) == [0, 3]


def test_mistakes_in_a_program_are_named() -> None:
    with pytest.raises(ValueError, match="already declared"):
        program().serve_durable("notes", Note)
    with pytest.raises(TypeError, match="must be a dataclass"):
        program(str)
