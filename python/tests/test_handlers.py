"""What a handler is given, and what it may do."""

import asyncio
import enum
import threading
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple, NewType, TypedDict

import pytest

from clusterluck import CallFailed, Node, aio
from clusterluck._servers import THREADS_MAX
from conftest import Greeter, NodeOf

Sku = NewType("Sku", int)


class Size(enum.IntEnum):
    SMALL = 1


class Point(NamedTuple):
    x: int
    y: int = 0


class Label(TypedDict):
    at: Point


class Typed:
    def points(self, points: Sequence[Point]) -> str:
        return repr(points)

    def sizes(self, sizes: Mapping[Sku, dict[Size, bytes]]) -> str:
        return repr(sizes)

    def label(self, label: Label) -> str:
        return repr(label)

    def file(self, file: Path) -> str:
        return repr(file)

    def scale(self, by: float, *, twice: bool = False) -> str:
        return f"{by} {twice}"

    def merge(self, branch: str) -> str:
        return branch


class Mute(Exception):
    def __str__(self) -> str:
        raise RuntimeError


class Awkward(Greeter):
    def complain(self) -> None:
        raise ValueError("\udcff")  # as in the name of a file that is not UTF-8

    def ramble(self) -> None:
        raise ValueError("x" * (5 << 20))

    def mute(self) -> None:
        raise Mute

    def nested(self) -> object:
        nested: object = []
        for _ in range(500_000):  # Python 3.14 nests as deeply as the stack allows
            nested = [nested]
        return nested


@pytest.fixture(scope="module", autouse=True)
def servers(snake: Node) -> None:
    snake.serve("typed", Typed())


@pytest.mark.parametrize(
    ("message", "value", "given"),
    [
        ("points", [Point(1, 2)], "[Point(x=1, y=2)]"),
        ("sizes", {7: {Size.SMALL: b"a"}}, "{7: {<Size.SMALL: 1>: b'a'}}"),
        ("label", {"at": [1, 2]}, "{'at': Point(x=1, y=2)}"),
        ("scale", {"by": 2, "twice": True}, "2.0 True"),
        ("scale", [2, True], "2.0 True"),
        ("merge", "main", "main"),
    ],
)
def test_a_handler_is_given_the_types_of_its_parameters(snake: Node, message: str, value: object, given: str) -> None:
    assert snake.call("typed", message, value, node="snake") == given


@pytest.mark.parametrize(
    ("message", "value", "said"),
    [
        ("points", 5, "expected list, got 5"),
        ("sizes", {"tea": {}}, 'expected int, got "tea"'),
        ("sizes", {7: {1: ["a"]}}, "expected bytes"),
        ("label", {}, "at missing"),
        ("file", "notes.txt", "a Path cannot be read from JSON"),
        ("scale", {"by": 10**400}, "too large"),
    ],
)
def test_a_message_of_another_type_is_not_carried_out(snake: Node, message: str, value: object, said: str) -> None:
    with pytest.raises(CallFailed, match=said) as failed:
        snake.call("typed", message, value, node="snake")
    assert failed.value.executed == "no"


@pytest.mark.parametrize(
    ("message", "said", "executed"),
    [
        ("complain", r"ValueError: \\udcff", "maybe"),
        ("ramble", "ValueError: xxx", "maybe"),
        ("mute", "Mute", "maybe"),
        ("nested", "RecursionError", "yes"),
    ],
)
def test_a_server_goes_on_after_an_answer_that_cannot_be_written(
    snake: Node, message: str, said: str, executed: str
) -> None:
    snake.serve(message, Awkward())
    with pytest.raises(CallFailed, match=said) as failed:
        snake.call(message, message, node="snake")
    assert failed.value.executed == executed
    assert snake.call(message, "hello", "Ada", node="snake") == "bonjour Ada"


def test_a_class_is_no_server(snake: Node) -> None:
    with pytest.raises(TypeError, match=r"Greeter\(\)"):
        snake.serve("class", Greeter)


def test_handlers_that_call_leave_a_thread_for_the_server_that_they_call(node_of: NodeOf, cookie_file: Path) -> None:
    node, all_run = node_of("shop"), threading.Barrier(THREADS_MAX)

    @dataclass
    class Order:
        def place(self) -> object:
            all_run.wait(20)
            return node.call("greeter", "hello", "Ada", node="shop")

    node.serve("greeter", Greeter())
    node.serve_keyed("orders", Order)

    async def main() -> None:
        async with aio.Client(node.address, cookie_file=cookie_file) as luck:
            calls = (luck.keyed("orders", str(n)).call("place", timeout=30) for n in range(THREADS_MAX))
            assert set(await asyncio.gather(*calls)) == {"bonjour Ada"}

    asyncio.run(main())
