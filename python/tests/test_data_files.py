"""`clusterluck durable import` and `export` for a kind of Python."""

import json
import subprocess
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from datetime import datetime
from decimal import Decimal
from pathlib import Path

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


@pytest.fixture
def durable(shop: Node, cookie_file: Path, tmp_path: Path) -> Command:
    start = [str(COMMAND), "-p", shop.address.rpartition(":")[2], "--cookie-file", str(cookie_file), "durable"]
    return lambda words: subprocess.run(start + words.split(), cwd=tmp_path, capture_output=True, text=True).stdout


def test_states_and_calls_are_imported_once_and_survive_an_export(
    shop: Node, cookie_file: Path, durable: Command, tmp_path: Path
) -> None:
    (tmp_path / "states.csv").write_text(f"key;Zip;units;total;since\nada;007;{2**64};1,50;2026-01-31 09:00:00+00\n")
    (tmp_path / "calls.csv").write_text("key,amount\nada,0.25\n")
    for words in ("customers states.csv", *["customers calls.csv --method charge"] * 2):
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
