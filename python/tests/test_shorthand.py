"""`kind[key].method(…)` gives a method the arguments that its caller wrote, or fails."""

import asyncio
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from clusterluck import CallFailed, Node, aio


@dataclass
class Wrapped:
    value: int


@dataclass
class Echo:
    def put(self, items: Any, ttl: Any = 0) -> object:
        return [items, ttl]

    def set(self, value: Any) -> object:
        return value

    def maybe(self, value: Any = "default") -> object:
        return value

    def tag(self, labels: dict[str, Any]) -> object:
        return labels

    def add(self, n: int) -> int:
        return n


@pytest.fixture(scope="module")
def node(cookie_file: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    folder = tmp_path_factory.mktemp("echo")
    with Node("echo", cookie_file=cookie_file, data_dir=folder, durable="echo", shards=1) as node:
        node.serve_keyed("keyed", Echo)
        node.serve_durable("durable", Echo)
        node.wait_for_store(60)
        yield node


@pytest.fixture(params=["keyed", "durable"])
def echo(node: Node, request: pytest.FixtureRequest) -> Any:
    return getattr(node, request.param)(request.param)["ada"]


@pytest.mark.parametrize(
    ("method", "by_position", "by_name", "given"),
    [
        ("put", [[1, 2]], {}, [[1, 2], 0]),
        ("put", [[]], {}, [[], 0]),
        ("put", [None], {}, [None, 0]),
        ("put", [Wrapped(5)], {}, [{"value": 5}, 0]),
        ("put", [{"a": 1}, 2], {}, [{"a": 1}, 2]),
        ("put", [], {"items": [1, 2]}, [[1, 2], 0]),
        ("set", [], {"value": 5}, 5),
        ("set", [], {"value": {"value": 5}}, {"value": 5}),
        ("set", [Wrapped(5)], {}, {"value": 5}),
        ("set", [[5]], {}, [5]),
        ("maybe", [None], {}, None),
        ("maybe", [], {}, "default"),
        ("tag", [], {"labels": {"a": 1}}, {"a": 1}),
    ],
)
def test_arguments_arrive_as_they_were_written(
    echo: Any, method: str, by_position: list[object], by_name: dict[str, object], given: object
) -> None:
    assert getattr(echo, method)(*by_position, **by_name) == given


@pytest.mark.parametrize(
    ("method", "by_position", "by_name", "reason"),
    [
        ("set", [1, 2], {}, "too many arguments"),
        ("set", [], {}, "value missing"),
        ("set", [], {"valeu": 1}, "no parameter `valeu`"),
        ("put", [], {"items": 1, "tll": 2}, "no parameter `tll`"),
        ("add", [[2]], {}, "expected int"),
    ],
)
def test_arguments_that_do_not_fit_are_rejected(
    echo: Any, method: str, by_position: list[object], by_name: dict[str, object], reason: str
) -> None:
    with pytest.raises(CallFailed, match=reason) as failed:
        getattr(echo, method)(*by_position, **by_name)
    assert failed.value.executed == "no"


def test_a_lone_dictionary_needs_its_name(echo: Any) -> None:
    with pytest.raises(TypeError, match="give it by name"):
        echo.set({"value": 5})


def test_call_still_gives_the_whole_message_to_a_keyed_server(node: Node) -> None:
    echo = node.keyed("keyed")["ada"]
    assert [echo.call("set", {"value": 5}), echo.call("put", [1, 2])] == [{"value": 5}, [1, 2]]


def test_asyncio_passes_arguments_in_the_same_way(node: Node, cookie_file: Path) -> None:
    async def main() -> None:
        async with aio.Client(node.address, cookie_file=cookie_file) as luck:
            await luck.wait_for_store(60)
            for echo in (luck.keyed("keyed")["ada"], luck.durable("durable")["ada"]):
                assert [await echo.put([1, 2]), await echo.set(value=5)] == [[[1, 2], 0], 5]

    asyncio.run(main())
