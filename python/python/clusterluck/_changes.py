"""Feeds of changes: their declaration, their batches, and their outside readers."""

from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from dataclasses import KW_ONLY, dataclass, field
from typing import Any, Generic, Literal, TypeAlias, TypeVar

from clusterluck import _values

T = TypeVar("T")
K = TypeVar("K")
V = TypeVar("V")

Decode = Callable[[str, Any], Any]
"""Converts the plain data of a key's change into its value. Raises `ValueError` if it has another type."""


@dataclass(frozen=True)
class Changed(Generic[T]):
    """One change of a key, or the key as a scan has found it."""

    key: str
    version: int
    """Above that of the key's earlier changes, also through a deletion, a split and a restore."""
    value: T | None
    """The new state, or the change of a row. `None` if the key is deleted, or its collection has lost all rows."""


@dataclass(frozen=True)
class ChangeBatch(Generic[T]):
    """Some changes of a feed. A mirror needs two rules, and may then get any batch twice or out of order.

    1. For each key it keeps the change with the highest version, also if that is a deletion.
    2. Whatever has a version below the highest `complete` does not exist.
    """

    changes: list[Changed[T]]
    """A key may have several."""
    complete: int | None = None
    """A scan of all shards has ended. Each existing key and row has been delivered with at least this version."""
    has_gap: bool = False
    """Changes before these are lost, and a scan makes up for them."""


@dataclass(frozen=True)
class RowSet(Generic[K, V]):
    """A row of a `Map` or a `Log` has this value. The keys of a log are the numbers of its entries."""

    key: K
    value: V


@dataclass(frozen=True)
class RowRemoved(Generic[K]):
    """A row of a `Map` is removed."""

    key: K


@dataclass(frozen=True)
class RowsDropped:
    """A `Log` has dropped its entries with lower numbers."""

    before: int


RowChange: TypeAlias = RowSet[K, V] | RowRemoved[K] | RowsDropped
"""A change in a `Map` or a `Log`."""


@dataclass(frozen=True)
class Feed:
    """Declares a feed, which has all existing keys and then each change. Times are in seconds."""

    consumers: Mapping[str, Callable[[ChangeBatch[Any]], object]] = field(default_factory=dict)
    """Functions by name, which may be `async def`. Each gets every change at least once, on the leader of its shard.

    The batches of several shards arrive concurrently. After an exception the changes are retried in smaller batches.
    A gap may hide a deletion, so a consumer stops there until a `rescan`, and `doctor` reports that.
    """
    _: KW_ONLY
    mirrors: Mapping[str, Callable[[ChangeBatch[Any]], object]] = field(default_factory=dict)
    """Consumers that handle `complete`. They go on after a gap, and get all keys again."""
    limit: int | None = None
    """How many bytes of changes each shard keeps. The default is that of a stream."""
    when_full: Literal["drop_oldest", "refuse"] = "drop_oldest"
    """A consumer that is as far behind as the limit gets a gap. With `refuse` the kind's turns fail instead."""
    keep: float = 86_400
    """How long a change that no consumer needs is kept for outside readers. It is dropped within twice that time."""
    timeout: float = 300
    """How long a consumer may take for one batch, before that is retried."""

    def __post_init__(self) -> None:
        if self.when_full not in ("drop_oldest", "refuse"):
            raise ValueError(f"`when_full` is {self.when_full!r}: give 'drop_oldest' or 'refuse'")
        for functions in (self.consumers, self.mirrors):
            if not isinstance(functions, Mapping) or not all(map(callable, functions.values())):
                raise TypeError('`consumers` and `mirrors` have functions by name: write Feed({"warehouse": upsert})')
        if both := sorted(self.consumers.keys() & self.mirrors.keys()):
            raise ValueError(f"`{both[0]}` is among both `consumers` and `mirrors`: give it once")


def read_batch(plain: Any, decode: Decode) -> tuple[ChangeBatch[Any], list[ValueError]]:
    """The batch with its readable changes, and an error for each other change."""
    changes, complete, has_gap = plain
    readable, errors = [], []
    for key, version, value in changes:
        try:
            readable.append(Changed(key, version, None if value is None else decode(key, value)))
        except ValueError as error:
            errors.append(ValueError(f"a change of `{key}` cannot be read: {error}"))
    return ChangeBatch(readable, complete, has_gap), errors


class _Position(Generic[T]):
    def __init__(self, decode: Decode, after: str | None) -> None:
        self._decode = decode
        self._unread: tuple[str, ChangeBatch[T], list[ValueError]] | None = None
        self.skip_unreadable = False
        """Whether it passes over the changes that it cannot read. A mirror then lacks those keys, or has old states."""
        self.cursor = after
        """The position after the last batch that was returned. Pass it as `after`, also in another process."""

    def _add(self, text: str) -> None:
        cursor, plain = _values.load(text)
        self._unread = (cursor, *read_batch(plain, self._decode))

    def _take(self) -> ChangeBatch[T]:
        assert self._unread is not None
        cursor, batch, errors = self._unread
        if errors and not self.skip_unreadable:
            raise errors[0]
        self.cursor, self._unread = cursor, None
        return batch


class ChangeReader(_Position[T], Iterator[ChangeBatch[T]]):
    """The batches of a feed. After an exception it continues where it was."""

    def __init__(self, texts: Iterator[str], decode: Decode, after: str | None) -> None:
        super().__init__(decode, after)
        self._texts = texts

    def __next__(self) -> ChangeBatch[T]:
        if not self._unread:
            self._add(next(self._texts))
        return self._take()


class AsyncChangeReader(_Position[T], AsyncIterator[ChangeBatch[T]]):
    """The batches of a feed. After an exception or a cancellation it continues where it was."""

    def __init__(self, texts: AsyncIterator[str], decode: Decode, after: str | None) -> None:
        super().__init__(decode, after)
        self._texts = texts

    async def __anext__(self) -> ChangeBatch[T]:
        if not self._unread:
            self._add(await anext(self._texts))
        return self._take()
