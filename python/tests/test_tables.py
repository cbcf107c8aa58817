"""Tables in Python values."""

import asyncio
from dataclasses import dataclass
from pathlib import Path

import pytest

from clusterluck import CallFailed, Error, Node, aio
from conftest import NodeOf


@dataclass
class Person:
    born: int
    friends: list[str]


ADA = Person(1815, ["Charles"])


def test_a_table_keeps_what_it_was_given(node_of: NodeOf, tmp_path: Path) -> None:
    one = node_of("one", data_dir=tmp_path)
    people = one.table("people", Person)
    assert people.get("ada") is None
    people.set("ada", ADA)
    people.set(("ada", "cousin"), Person(1820, []), expires=3600)
    people.set(b"\xff", Person(0, []))
    assert people.get("ada") == ADA
    one.close()

    people = node_of("one", data_dir=tmp_path).table("people", Person)
    found = dict(people.scan())
    assert found == {"ada": ADA, ("ada", "cousin"): Person(1820, []), "\udcff": Person(0, [])}
    for key in found:
        people.remove(key)
    assert not list(people.scan())


def test_a_scan_of_many_keys_gives_each_once(node_of: NodeOf) -> None:
    squares = node_of("one", in_memory=True).table("squares")
    for number in range(600):
        squares.set(str(number), number * number)
    assert sorted(value for _, value in squares.scan()) == [number * number for number in range(600)]


def test_members_share_a_table(node_of: NodeOf) -> None:
    one = node_of("one", in_memory=True)
    two = node_of("two", in_memory=True, meet=one.address, within=10)
    tables = [node.table("people") for node in (one, two)]
    for number in range(20):
        tables[number % 2].set(str(number), number)
        assert tables[1 - number % 2].get(str(number)) == number


def test_what_a_table_cannot_do_is_said(node_of: NodeOf) -> None:
    one = node_of("one", in_memory=True)
    with pytest.raises(Error, match="cannot be a table's name"):
        one.table("a/b")
    people = one.table("people", Person)
    with pytest.raises(Error, match="on 3 replicas, not values of type `json` on 2 replicas"):
        one.table("people", copies=2)
    with pytest.raises(ValueError, match="an empty key"):
        people.get("")
    with pytest.raises(TypeError, match="a complex cannot be written"):
        one.table("people").set("ada", 1j)
    with pytest.raises(CallFailed) as failed:
        one.table("people").set("ada", "x" * (5 << 20))
    assert failed.value.executed == "no"
    one.table("people").set("bob", "a text")
    with pytest.raises(ValueError, match="expected Person, got"):
        people.get("bob")
    one.close()
    with pytest.raises(Error, match="it is closed"):
        people.get("ada")


def test_a_table_from_asyncio(cookie_file: Path) -> None:
    async def main() -> None:
        async with aio.Node("one", cookie_file=cookie_file, in_memory=True) as one:
            people = await one.table("people", Person)
            await asyncio.gather(*(people.set(str(number), Person(number, [])) for number in range(100)))
            assert await people.get("7") == Person(7, [])
            await people.remove("7")
            assert await people.get("7") is None
            found = [person.born async for _, person in people.scan()]
            assert sorted(found) == [number for number in range(100) if number != 7]
            assert one.members() == {"one": one.node.address}

    asyncio.run(main())


def test_a_table_keeps_its_node(cookie_file: Path) -> None:
    people = Node("one", cookie_file=cookie_file, in_memory=True).table("people")
    people.set("ada", 1815)
    assert people.get("ada") == 1815


def test_a_table_needs_a_data_directory(node_of: NodeOf) -> None:
    with pytest.raises(Error, match="needs a data directory"):
        node_of("one").table("people")
