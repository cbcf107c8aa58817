"""Registers, from threads and from asyncio."""

import asyncio
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

import pytest

from clusterluck import CallFailed, CallTimeout, Client, Conflict, Node, Register, aio
from conftest import NodeOf


@dataclass
class Limit:
    per_second: int


@pytest.fixture(scope="module")
def keeper(cookie_file: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    folder = tmp_path_factory.mktemp("keeper")
    with Node("keeper", cookie_file=cookie_file, data_dir=folder, durable="keeper", shards=2) as node:
        node.wait_for_store(60)
        yield node


def test_a_write_with_a_stale_version_is_a_conflict(keeper: Node, cookie_file: Path) -> None:
    with Client(keeper.address, cookie_file=cookie_file) as luck:
        limits = luck.registers("limits", Limit)
        assert limits.get("api") == Register("api", None, 0)
        first = limits.set("api", Limit(1), if_absent=True)
        second = limits.set("api", Limit(2), if_version=first)
        with pytest.raises(Conflict) as conflict:
            limits.set("api", Limit(3), if_absent=True)
        assert (conflict.value.current, conflict.value.executed) == (second, "no")
        with pytest.raises(Conflict):
            limits.remove("api", if_version=first)
        with pytest.raises(ValueError, match="not both"):
            limits.set("api", Limit(3), if_version=second, if_absent=True)
        assert limits.get("api") == Register("api", Limit(2), second)
        limits.remove("api", if_version=second)
        assert limits.get("api").value is None
        third = limits.set("api", Limit(4), if_absent=True, idempotency_key="again")
        assert limits.set("api", Limit(4), if_absent=True, idempotency_key="again") == third > second
        with pytest.raises(CallFailed, match="a key of 256 bytes"):
            limits.get("k" * 256)


def test_concurrent_increments_by_version_lose_none(keeper: Node) -> None:
    numbers = keeper.registers("numbers", int)

    def increment(_: int) -> None:
        while True:
            read = numbers.get("n")
            try:
                numbers.set("n", (read.value or 0) + 1, if_version=read.version, timeout=60)
            except Conflict:
                continue
            return

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(increment, range(20)))
    assert numbers.get("n").value == 20


def test_scans_and_watches_go_on_after_a_value_of_another_type(keeper: Node) -> None:
    anything, numbers = keeper.registers("mixed"), keeper.registers("mixed", int)
    changes = numbers.watch("a")
    for key, value in [("b", 0), ("a", "text"), ("a", 1), ('a"\n', None), ("a2", 2)]:
        anything.set(key, value)
        if value == "text":
            with pytest.raises(ValueError, match="expected int"):
                next(changes)
        elif value == 1:
            assert next(changes) == numbers.get("a")
    assert [(entry.key, entry.value) for entry in anything.scan("a")] == [("a", 1), ('a"\n', None), ("a2", 2)]
    entries = numbers.scan("a", after="a")
    with pytest.raises(ValueError, match="expected int"):
        next(entries)
    assert [entry.value for entry in entries] == [2]


def test_asyncio_has_the_same_and_a_cancelled_watch_loses_nothing(keeper: Node, cookie_file: Path) -> None:
    async def main() -> None:
        async with aio.Client(keeper.address, cookie_file=cookie_file) as luck:
            flags = luck.registers("flags", str)
            changes = await flags.watch()
            with pytest.raises(asyncio.TimeoutError):
                await asyncio.wait_for(anext(changes), 0.01)
            version = await flags.set("mode", "strict", if_absent=True)
            with pytest.raises(Conflict) as conflict:
                await flags.set("mode", "lax", if_absent=True)
            assert conflict.value.current == version
            written = Register("mode", "strict", version)
            assert [await flags.get("mode"), await anext(changes)] == [written, written]
            assert [entry async for entry in flags.scan()] == [written]
            await flags.remove("mode", if_version=version)
            assert await anext(changes) == Register("mode", None, 0)

    asyncio.run(main())


def test_a_cluster_without_a_store_says_so(node_of: NodeOf) -> None:
    with pytest.raises(CallTimeout, match="store") as failed:
        node_of("one").registers("flags").set("mode", 1, timeout=0.2)
    assert failed.value.executed == "no"
