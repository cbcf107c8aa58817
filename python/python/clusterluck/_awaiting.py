"""Executes requests in the caller's event loop."""

from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any, TypeVar

from clusterluck._changes import AsyncChangeReader
from clusterluck._native import UnderWay
from clusterluck._reading import AsyncQuery, AsyncReader
from clusterluck._requests import Batches, Dialogue, Items, Request, Rows

T = TypeVar("T")

Wait = Callable[[Callable[[int], UnderWay]], Awaitable[str]]
"""Begins a request in the caller's event loop, and waits for its result."""


async def result(wait: Wait, request: Request[T]) -> T:
    return request.read(await wait(request.job.begin))


async def conclusion(wait: Wait, dialogue: Dialogue[T]) -> T:
    while (found := dialogue.handle(await wait(dialogue.next().begin))) is None:
        pass
    return found


def iterator(wait: Wait, items: Items[T]) -> AsyncIterator[T]:
    return _Iterator(wait, items)


def reader(wait: Wait, rows: Rows[T]) -> AsyncReader[T]:
    return AsyncReader(_Iterator(wait, Items(rows.cursor, str)), rows.read, rows.after)


def query(wait: Wait, rows: Rows[T]) -> AsyncQuery[T]:
    texts = _Iterator(wait, Items(rows.cursor, str))
    return AsyncQuery(texts, rows.read, rows.after, lambda limit: result(wait, rows.count(limit)))


def change_reader(wait: Wait, batches: Batches) -> AsyncChangeReader[Any]:
    return AsyncChangeReader(_Iterator(wait, Items(batches.cursor, str)), batches.decode, batches.after)


class _Iterator(AsyncIterator[T]):
    """Unlike a generator, it can continue after an exception or a cancellation."""

    def __init__(self, wait: Wait, items: Items[T]) -> None:
        self._wait = wait
        self._items = items

    async def __anext__(self) -> T:
        while (text := self._items.cursor.take()) is None:
            await self._wait(self._items.cursor.fill().begin)
        if text == "null":
            raise StopAsyncIteration
        return self._items.read(text)
