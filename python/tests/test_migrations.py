"""`migrate` and `patch` rewrite stored states in their current class, without a handler."""

import asyncio
from collections.abc import Iterator
from dataclasses import dataclass, field
from datetime import datetime
from decimal import Decimal
from pathlib import Path
from typing import Any

import pydantic
import pytest

from clusterluck import CallFailed, DeployRefused, Durable, Log, Map, Node, NotMigrated, aio
from deploying import Customer, Loan, Scripted, Start, command, fill, needs_command, script
from deploying import start as start
from test_deploys import Aliased, Renamed
from waiting import PATIENCE


@dataclass
class Account(Scripted):
    mills: int = 0
    history: Log[str] = field(default_factory=Log)
    loans: Map[int, Loan] = field(default_factory=Map)
    flags: Map[str, bool] = field(default_factory=Map)

    def __post_init__(self) -> None:
        if self.mills < 0:
            raise ValueError("`mills` is negative")


def to_account(old: dict[str, Any]) -> object:
    """It moves one collection, keeps one, and creates one from the rows of the first."""
    flags = Map[str, bool]()
    for note in [*old["notes"], old["blocked"]]:
        flags[note] = True
    return {"mills": 10 * old["cents"], "history": old["notes"], "flags": flags}


def serve_accounts(node: Node) -> Durable:
    accounts = node.serve_durable("customers", Account, version=2, upgrades={1: to_account}, indexes={"mills": "mills"})
    node.wait_for_store(PATIENCE)
    return accounts


def test_after_a_migration_the_upgrade_can_go_and_a_rollback_is_refused(start: Start) -> None:
    fill(start, ada=5, bob=7)
    with start() as node:
        with pytest.raises(DeployRefused, match="migrate"):
            node.serve_durable("customers", Account, version=2)
        accounts = serve_accounts(node)
        script(accounts, lambda account: setattr(account, "mills", 71), "bob")
        before = accounts.versions()
        assert (before.versions, before.is_current) == ({1: 1, 2: 1}, False)
        migration = accounts.migrate()
        assert (migration.keys, migration.converted, migration.failed, migration.is_done) == (2, 1, 0, True)
        after = accounts.versions()
        assert (after.versions, after.is_current) == ({2: 2}, True)
        assert list(accounts.index("mills", timeout=PATIENCE)) == [(50, "ada"), (71, "bob")]
    with start() as node:
        with pytest.raises(DeployRefused):
            node.serve_durable("customers", Customer)
        accounts = node.serve_durable("customers", Account, version=2)
        shown = script(accounts, lambda it: [it.mills, list(it.history), it.loans[1].film, list(it.flags)])
        assert shown == [50, ["joined"], "Alien", ["fraud", "joined"]]


def test_a_migration_goes_on_past_a_key_that_does_not_fit_and_a_patch_repairs_it(start: Start) -> None:
    fill(start, ada=5, bob=-1, eve=7)
    with start() as node:
        accounts = serve_accounts(node)
        with pytest.raises(NotMigrated, match=r"bob.*`mills` is negative") as failed:
            accounts.migrate()
        assert failed.value.keys == 1
        assert accounts.versions().versions == {1: 1, 2: 2}
        assert list(accounts.rows("bob", "notes")) == [(0, "joined")]
        accounts.patch("bob", {"mills": 0})
        assert accounts.migrate().is_current
        assert script(accounts, lambda it: [it.mills, list(it.flags)], "bob") == [0, ["fraud", "joined"]]


def test_a_migration_stores_new_names_in_states_and_rows_and_keeps_unknown_fields(start: Start) -> None:
    class Titled(pydantic.BaseModel):
        title: str = pydantic.Field("", validation_alias=pydantic.AliasChoices("title", "film"))

    class Migrating(Scripted, pydantic.BaseModel):
        blocked_for: str | None = Aliased.model_fields["blocked_for"]  # type: ignore[assignment]
        loans: Map[int, Titled] = pydantic.Field(default_factory=Map)

    @dataclass
    class Rental:
        title: str = ""
        days: int = 0

    @dataclass
    class Final(Renamed):
        loans: Map[int, Rental] = field(default_factory=Map)  # type: ignore[assignment]

    fill(start)
    with start() as node:
        customers = node.serve_durable("customers", Migrating)
        node.wait_for_store(PATIENCE)
        migration = customers.migrate()
        assert (migration.converted, migration.rows) == (1, 1)
        assert list(customers.rows("ada", "loans")) == [(1, {"title": "Alien", "days": 3})]
    with start() as node:
        shown = script(node.serve_durable("customers", Final), lambda it: [it.cents, it.blocked_for, list(it.notes)])
        assert shown == [5, "fraud", ["joined"]]


def test_a_key_with_only_a_reminder_does_not_hold_up_a_migration(start: Start) -> None:
    with start() as node:
        node.serve_durable("customers", Customer)["ada"].call("join_later", 5, timeout=PATIENCE)
    with start() as node:
        customers = node.serve_durable("customers", Customer, version=2, upgrades={1: dict})
        node.wait_for_store(PATIENCE)
        assert customers.migrate().is_current
        assert 1 not in customers.versions().versions


def test_asyncio_counts_migrates_and_patches(start: Start, cookie_file: Path) -> None:
    async def operate() -> None:
        async with aio.Client(node.address, cookie_file=cookie_file) as luck:
            accounts = luck.durable("customers")
            assert (await accounts.versions()).versions == {1: 1}
            assert (await accounts.migrate()).converted == 1
            await accounts.patch("ada", {"mills": 1})
            with pytest.raises(CallFailed):
                await luck.accept("customers", "no id")

    fill(start)
    with start() as node:
        accounts = serve_accounts(node)
        asyncio.run(operate())
        assert script(accounts, lambda account: account.mills) == 1


@needs_command
def test_the_command_line_shows_the_current_version_and_migrates_and_patches(start: Start, cookie_file: Path) -> None:
    fill(start)
    with start() as node:
        accounts = serve_accounts(node)
        for _ in range(2):
            shown = command(node, cookie_file, "get", "customers", "ada")
            assert (shown["type"], shown["state"]["mills"]) == ("python@2", 50), shown
            assert list(shown["state"]) == ["mills", "history", "loans", "flags"]
            command(node, cookie_file, "migrate", "customers", "--yes")
        assert accounts.versions().versions == {2: 1}
        command(node, cookie_file, "patch", "customers", "ada", '{"mills": 1}')
        assert script(accounts, lambda account: account.mills) == 1


@dataclass
class Address:
    city: str = "London"
    zip: str = ""


@dataclass
class Member(Scripted):
    name: str = ""
    total: Decimal = Decimal(0)
    share: float = 0.0
    since: datetime | None = None
    limit: int | None = 10
    home: Address = field(default_factory=Address)
    former: list[Address] = field(default_factory=list)
    scores: dict[str, int] = field(default_factory=dict)
    notes: Log[str] = field(default_factory=Log)


class MemberModel(Scripted, pydantic.BaseModel):
    name: str = pydantic.Field("", validation_alias=pydantic.AliasChoices("name", "nick"))
    total: Decimal = Decimal(0)
    share: float = 0.0
    since: datetime | None = None
    limit: int | None = 10
    home: Address = Address()
    former: list[Address] = []
    scores: dict[str, int] = {}
    notes: Log[str] = pydantic.Field(default_factory=Log)


@pytest.fixture(scope="module")
def club(cookie_file: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    folder = tmp_path_factory.mktemp("club")
    with Node("club", cookie_file=cookie_file, data_dir=folder, durable="club", shards=1) as node:
        node.serve_durable("dataclass", Member, indexes={"name": "name"})
        node.serve_durable("model", MemberModel, indexes={"name": "name"})
        yield node


@pytest.fixture(params=["dataclass", "model"])
def members(club: Node, request: pytest.FixtureRequest) -> Durable:
    def join(member: Member) -> None:
        member.name, member.total, member.limit = "Ada", Decimal(3), 5
        member.home, member.scores = Address("Paris", "75"), {"a": 1, "b": 2}
        member.notes.clear()
        member.notes.append("joined")

    script(club.durable(request.param), join)
    return club.durable(request.param)


def show(it: Member) -> object:
    return [it.name, it.total, it.limit, it.home.city, it.home.zip, it.scores, list(it.notes)]


def test_a_patch_changes_only_what_it_names(members: Durable) -> None:
    members.patch("ada", {"name": "Eve", "total": Decimal("1.50"), "home": {"zip": "13"}, "scores": {"c": 3}})
    assert script(members, show) == ["Eve", "1.50", 5, "Paris", "13", {"a": 1, "b": 2, "c": 3}, ["joined"]]
    assert list(members.index("name", timeout=PATIENCE)) == [("Eve", "ada")]


def test_none_clears_an_option_resets_another_field_and_removes_an_entry(members: Durable) -> None:
    members.patch("ada", {"limit": None, "home": {"city": None}, "scores": {"a": None, "z": None}})
    assert script(members, show) == ["Ada", "3", None, "London", "75", {"b": 2}, ["joined"]]


@pytest.mark.parametrize(
    ("patch", "reason"),
    [
        ({"limit": "many"}, "limit"),
        ({"home": {"zip": 13}}, "home.zip"),
        ({"nick": "Eve"}, "`nick`: there is no such field"),
        ({"limits": None}, "`limits`: there is no such field"),
        ({"home": {"town": None}}, "`home.town`: there is no such field"),
        ({"former": [{"town": "Rome"}]}, "`former[0].town`: there is no such field"),
        ({"$version": 2}, "$version"),
        ({"notes": []}, "`notes` is a collection"),
        ({"share": 2**60 + 1}, "would be rounded"),
        ({"since": "2030-01-31T12:00:00.1234567Z"}, "below a microsecond"),
    ],
)
def test_a_patch_that_does_not_fit_names_the_key_and_the_field_and_changes_nothing(
    members: Durable, patch: dict[str, object], reason: str
) -> None:
    before = script(members, show)
    with pytest.raises(CallFailed, match="ada") as failed:
        members.patch("ada", {"total": 9} | patch)
    assert (reason in failed.value.reason, failed.value.executed) == (True, "no"), failed.value
    assert script(members, show) == before


def test_a_patch_creates_no_key(members: Durable) -> None:
    with pytest.raises(CallFailed, match="nobody"):
        members.patch("nobody", {"name": "Eve"})
    assert list(members.keys()) == ["ada"]


def test_a_patch_keeps_an_unknown_field_unless_it_removes_it(start: Start) -> None:
    @dataclass
    class Smaller(Scripted):
        cents: int = 0

    fill(start, ada=5, bob=5)
    with start() as node:
        customers = node.serve_durable("customers", Smaller)
        node.wait_for_store(PATIENCE)
        with pytest.raises(CallFailed, match="`blocked`: there is no such field"):
            customers.patch("ada", {"blocked": "theft"})
        customers.patch("ada", {"cents": 6})
        customers.patch("bob", {"blocked": None})
    with start() as node:
        customers = node.serve_durable("customers", Customer)
        shown = [script(customers, lambda it: [it.cents, it.blocked, list(it.notes)], key) for key in ("ada", "bob")]
        assert shown == [[6, "fraud", ["joined"]], [5, None, ["joined"]]]
