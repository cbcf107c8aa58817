"""`clusterluck durable import` and `export` for a kind of Python."""

import json
import subprocess
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from datetime import datetime
from decimal import Decimal
from pathlib import Path
from typing import Any

import pydantic
import pytest

from clusterluck import Client, Log, Map, Node

COMMAND = Path(__file__).parent.parent.parent / "target/debug/clusterluck"
Command = Callable[[str], str]

pytestmark = pytest.mark.skipif(not COMMAND.exists(), reason="the command line is built by `cargo test --workspace`")


@dataclass
class Customer:
    zip: str = ""
    units: int = 0
    total: Decimal = Decimal(0)
    since: datetime | None = None
    notes: Log[str] = field(default_factory=Log[str])
    limits: Map[int, Decimal] = field(default_factory=Map[int, Decimal])

    def __post_init__(self) -> None:
        if self.units < 0:
            raise ValueError("the units are negative")

    def charge(self, amount: Decimal) -> None:
        self.total += amount
        self.limits[self.notes.append("charged")] = amount

    def show(self) -> str:
        return f"{self.zip} {self.units} {self.total} {self.since} {self.notes.get(0)} {self.limits[0]!r}"


@pytest.fixture(scope="module")
def shop(cookie_file: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    folder = tmp_path_factory.mktemp("shop")
    with Node("shop", cookie_file=cookie_file, data_dir=folder, durable="shop", shards=2) as node:
        for kind in ("customers", "copies"):
            node.serve_durable(kind, Customer, indexes={"zip": "zip"})
        node.wait_for_store(60)
        yield node


def command_line(node: Node, cookie_file: Path, folder: Path) -> Command:
    start = [str(COMMAND), "-p", node.address.rpartition(":")[2], "--cookie-file", str(cookie_file), "durable"]
    return lambda words: subprocess.run(start + words.split(), cwd=folder, capture_output=True, text=True).stdout


@pytest.fixture
def durable(shop: Node, cookie_file: Path, tmp_path: Path) -> Command:
    return command_line(shop, cookie_file, tmp_path)


def test_states_and_calls_are_imported_once_and_survive_an_export(
    shop: Node, cookie_file: Path, durable: Command, tmp_path: Path
) -> None:
    (tmp_path / "states.csv").write_text(f"key;Zip;units;total;since\nada;007;{2**64};1,50;2026-01-31 09:00:00+00\n")
    (tmp_path / "calls.csv").write_text("key,amount\nada,0.25\n")
    for words in ("customers states.csv", *["customers calls.csv --method charge --id may"] * 2):
        assert json.loads(durable(f"import {words}"))["data"]["problems"] == []
    durable("export customers --with-rows --format csv --to all")
    rows = "--rows notes=all/customers.notes.csv --rows limits=all/customers.limits.csv"
    assert json.loads(durable(f"import copies all/customers.csv {rows}"))["data"]["problems"] == []
    with Client(shop.address, cookie_file=cookie_file) as client:
        for kind in ("customers", "copies"):
            shown = client.durable(kind)["ada"].call("show")
            assert shown == f"007 {2**64} 1.75 2026-01-31 09:00:00+00:00 charged Decimal('0.25')"
            assert len(list(client.durable(kind).index("zip", prefix="007"))) == 1


def test_the_class_checks_each_row(durable: Command, tmp_path: Path) -> None:
    (tmp_path / "bad.jsonl").write_text('{"key":"bad/a"}\n{"key":"bad/b","units":-1}\n{"key":"bad/c","total":"x"}\n')
    problems = json.loads(durable("import customers bad.jsonl"))["data"]["problems"]
    assert [(each["line"], each["column"]) for each in problems] == [(2, None), (3, "total")]
    assert "the units are negative" in problems[0]["reason"]
    assert durable("export customers --prefix bad/") == ""


@dataclass
class OldPlan:
    cents: int = 0
    history: Log[str] = field(default_factory=Log[str])

    def put(self, cents: int) -> None:
        self.cents = cents
        self.history.append("put")


@dataclass
class Plan:
    seats: int = 1
    mills: int = 0
    changes: Log[str] = field(default_factory=Log[str])


def test_an_export_has_the_current_class(cookie_file: Path, tmp_path: Path) -> None:
    def upgrade(old: dict[str, Any]) -> dict[str, Any]:
        return {"mills": old["cents"] * 10, "changes": old["history"]}

    with Node("a", cookie_file=cookie_file, data_dir=tmp_path / "a", durable="a", shards=1) as node:
        node.serve_durable("plans", OldPlan)
        node.wait_for_store(60)
        node.durable("plans")["tea"].call("put", 450)
    with Node("a", cookie_file=cookie_file, data_dir=tmp_path / "a", durable="a", shards=1) as node:
        node.serve_durable("plans", Plan, version=2, upgrades={1: upgrade})
        node.wait_for_store(60)
        durable = command_line(node, cookie_file, tmp_path)
        for _ in range(2):
            header, row = durable("export plans --format csv").splitlines()
            assert (header, row[:13], row[-2:]) == ("key,seats,mills,changes,$version", '"tea",1,4500,', ",2")
            assert json.loads(durable("export plans/changes")) == {"key": "tea", "entry": 0, "value": "put"}
            durable("export plans --with-rows --to all")
            assert json.loads(durable("import plans all --replace"))["data"]["stored"] == 1


class Invoice(pydantic.BaseModel):
    paid: pydantic.AwareDatetime | None = None
    reference: int | str = 0


def test_a_time_of_pydantic_is_a_time(shop: Node, durable: Command, tmp_path: Path) -> None:
    shop.serve_durable("invoices", Invoice)
    (tmp_path / "in.csv").write_text('key,paid,reference\na,2026-01-31 09:00:00+00,"7"\nb,9999-12-31 09:00,7\n')
    assert json.loads(durable("import invoices in.csv --time-zone UTC"))["data"]["problems"] == []
    rows = [json.loads(line) for line in durable("export invoices").splitlines()]
    assert [(row["paid"], row["reference"]) for row in rows] == [
        ("2026-01-31T09:00:00Z", "7"),
        ("9999-12-31T09:00:00Z", 7),
    ]


class Card(pydantic.BaseModel):
    holder: str = pydantic.Field("", alias="owner")
    until: datetime | None = None


@pytest.mark.parametrize(
    ("file", "line", "column", "reason"),
    [
        ("key,holder\na,Ada\n", 1, "holder", "there is no such field, only `owner`, `until`"),
        ("key,until\na,2026-01-31T09:00:00.1234567Z\n", 2, "until", "below a microsecond"),
    ],
)
def test_a_cell_that_a_model_would_drop_is_named(
    shop: Node, durable: Command, tmp_path: Path, file: str, line: int, column: str, reason: str
) -> None:
    shop.serve_durable(f"cards-{column}", Card)
    (tmp_path / "in.csv").write_text(file)
    [problem] = json.loads(durable(f"import cards-{column} in.csv"))["data"]["problems"]
    assert (problem["line"], problem["column"]) == (line, column)
    assert reason in problem["reason"]


def test_registers_come_back(shop: Node, durable: Command) -> None:
    shop.registers("names").set("ada", {"id": 2**70, "tags": ["007"]})
    durable("export register:names --to names.csv")
    words = "import register:aliases names.csv --value-type json --json-column value"
    assert json.loads(durable(words))["data"]["stored"] == 1
    assert shop.registers("aliases").get("ada").value == {"id": 2**70, "tags": ["007"]}
