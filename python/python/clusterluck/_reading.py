"""Reads collections, indexes and streams from outside a turn."""

from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from dataclasses import dataclass
from typing import Any, Generic, TypeVar

from clusterluck import _ordering, _values

T = TypeVar("T")


@dataclass(frozen=True)
class StreamEvent(Generic[T]):
    """An event that a turn has emitted."""

    id: str
    """Unique in its stream, and the same each time the event is read."""
    key: str
    """The server that has emitted it, as `kind/key`."""
    value: T


class _Position(Generic[T]):
    def __init__(self, read: Callable[..., T], after: str | None) -> None:
        self._read = read
        self.cursor = after
        """The position after the last item that was returned. Pass it as `after`, also in another process."""

    def _decode(self, text: str) -> T:
        """An item of another type raises `ValueError`, and is then passed."""
        self.cursor, *parts = _values.load(text)
        return self._read(*parts)


class Reader(_Position[T], Iterator[T]):
    """Rows or events that are read in pages. After an exception it continues where it was."""

    def __init__(self, texts: Iterator[str], read: Callable[..., T], after: str | None) -> None:
        super().__init__(read, after)
        self._texts = texts

    def __next__(self) -> T:
        return self._decode(next(self._texts))


class AsyncReader(_Position[T], AsyncIterator[T]):
    """Rows or events that are read in pages. After an exception or a cancellation it continues where it was."""

    def __init__(self, texts: AsyncIterator[str], read: Callable[..., T], after: str | None) -> None:
        super().__init__(read, after)
        self._texts = texts

    async def __anext__(self) -> T:
        return self._decode(await anext(self._texts))


class Query(Reader[T]):
    """The rows of a collection, an index or a scan."""

    def __init__(
        self, texts: Iterator[str], read: Callable[..., T], after: str | None, count: Callable[[int | None], int]
    ) -> None:
        super().__init__(texts, read, after)
        self._count = count

    def count(self, limit: int | None = None) -> int:
        """The number of all its rows up to `limit`, whatever its cursor and whichever it has returned."""
        return self._count(limit)


class AsyncQuery(AsyncReader[T]):
    """The rows of a collection, an index or a scan."""

    def __init__(
        self,
        texts: AsyncIterator[str],
        read: Callable[..., T],
        after: str | None,
        count: Callable[[int | None], Awaitable[int]],
    ) -> None:
        super().__init__(texts, read, after)
        self._count = count

    async def count(self, limit: int | None = None) -> int:
        """The number of all its rows up to `limit`, whatever its cursor and whichever it has returned."""
        return await self._count(limit)


def row(keys: Any, values: Any) -> Callable[[Any, Any], Any]:
    """Decodes a key and its value."""
    return lambda key, value: (_ordering.read(key, keys), _values.read(value, values, f"the row {key!r}"))


def event(of: Any) -> Callable[[str, str, Any], StreamEvent[Any]]:
    """Decodes an event."""
    return lambda id, key, value: StreamEvent(id, key, _values.read(value, of, f"the event {id}"))
