"""`Log` and `Map`: fields of a durable server that are stored as rows. The extension holds the rows."""

import itertools
from collections.abc import Callable, Iterator
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Any, ClassVar, Generic, TypeVar, get_args, get_origin, overload

from clusterluck import _native, _ordering, _state, _values
from clusterluck._quoting import shorten
from clusterluck._unknown import Unknown

K = TypeVar("K")
V = TypeVar("V")
D = TypeVar("D")

PAGE_MAX = 256
"""The most rows that an iteration reads at once. It begins with fewer, because most loops end early."""
WATCHED_MAX = 50_000
"""A value is watched for an unassigned change during this many further reads. That bounds the memory of a scan."""


@dataclass
class _Read:
    value: Any
    text: str
    unknown: Unknown
    number: int = 0
    """Its position among the watched reads of its turn."""

    def is_changed(self) -> bool:
        return _values.dump_unchecked(self.value) != self.text


class Rows:
    """The rows of all collections of one turn, or of one collection outside a turn."""

    def __init__(self, execute: Callable[[str], str], stored: int = 0) -> None:
        self.execute, self.slots = execute, itertools.count(stored)
        self.has_changed = False
        self.watched: dict[tuple[int, str], list[_Read]] = {}
        """The values that were read, by slot and key."""
        self.reads = 0
        self.partly_read: set[tuple[int, str]] = set()
        """The rows with unknown fields that the handler has read."""
        self.adopt_fields: Callable[[], object] = lambda: None
        """Gives the collections in the server's fields their declared types."""

    def watch(self, row: tuple[int, str], value: Any, unknown: Unknown) -> _Read:
        read = _Read(value, _values.dump_unchecked(value), unknown, self.reads)
        self.watched.setdefault(row, []).append(read)
        self.reads += 1
        if self.reads % WATCHED_MAX == 0:
            self._forget_unchanged(self.reads - WATCHED_MAX)
        return read

    def _forget_unchanged(self, before: int) -> None:
        for reads in self.watched.values():
            reads[:] = (read for read in reads if read.number >= before or read.is_changed())
        self.watched = {row: reads for row, reads in self.watched.items() if reads}

    def check_reads(self) -> None:
        """Raises `TypeError` if the handler has changed a value as if that changed its row."""
        for (_, key), reads in self.watched.items():
            if any(read.is_changed() for read in reads):
                raise TypeError(
                    f"the value of the row {shorten(key)} was changed, but it is a copy and would not be stored: "
                    "assign it to its key in a `Map`, or change a copy of your own"
                )


running: ContextVar[Rows | None] = ContextVar("running", default=None)
"""The rows of the turn that this thread or task runs."""


class Collection(_values.InRows):
    """What logs and maps have in common."""

    _shape: ClassVar[str]
    __hash__: ClassVar[None] = None  # type: ignore[assignment]  # `dataclass` then rejects one as a shared default

    def __init__(self) -> None:
        self._rows = running.get() or Rows(_native.Memory().execute)
        self._slot = next(self._rows.slots)
        self._declared: tuple[Any, ...] | None = None
        self._writes = 0

    def __len__(self) -> int:
        return int(self._execute("len"))

    def __reduce__(self) -> Any:
        raise TypeError(f"a {type(self).__name__} cannot be copied: copy its rows")

    def clear(self) -> None:
        """Removes all rows, in one small write. The numbers of a log continue."""
        self._write("clear")
        self._rows.watched = {row: reads for row, reads in self._rows.watched.items() if row[0] != self._slot}

    def _types(self) -> tuple[Any, Any]:
        """The types of keys and values."""
        if self._declared is None:
            self._rows.adopt_fields()
        given = self._declared or get_args(getattr(self, "__orig_class__", None)) or (Any, Any)
        return (int if self._shape == "log" else given[0]), given[-1]

    def _execute(self, operation: object) -> Any:
        return _values.load(self._rows.execute(_values.dump([self._slot, self._shape, operation])))

    def _write(self, operation: object) -> Any:
        result = self._execute(operation)
        self._writes += 1
        self._rows.has_changed = True
        return result

    def _key(self, key: object) -> str:
        return _ordering.dump(_state.reload_row(key, self._types()[0], "the key"))

    def _get(self, key: str) -> _Read | None:
        text = self._execute({"get": key})
        return None if text is None else self._read(key, text)

    def _read(self, key: str, text: str) -> _Read:
        unknown, rows = Unknown(), self._rows
        value = unknown.read(_values.load(text), self._types()[1], f"the row {key}")
        if unknown:
            rows.partly_read.add((self._slot, key))
        if isinstance(value, str | int | float):
            return _Read(value, text, unknown)
        return rows.watch((self._slot, key), value, unknown)

    def _items(self, bounds: dict[str, Any]) -> Iterator[tuple[Any, Any]]:
        """A page that the loop's own writes may have outdated is read again."""
        after, limit, prefix = None, 16, _ordering.elements_of(_values.load(bounds["prefix"] or "[]"))
        while page := self._execute({"page": {**bounds, "after": after, "limit": limit}}):
            writes, limit = self._writes, min(2 * limit, PAGE_MAX)
            for after, text in page:
                plain = _values.load(after)
                if _ordering.elements_of(plain)[: len(prefix)] != prefix:
                    return
                key = _ordering.read(plain, self._types()[0])
                name = _ordering.dump(key)
                if name != after:
                    _ordering.check_stored(plain, self._types()[0])
                yield key, self._read(name, text).value
                if self._writes != writes:
                    limit = 1
                    break


class Log(Collection, Generic[V]):
    """A field whose entries are appended, and numbered from 0. A turn reads and writes only the entries that it uses.

    Declare it as `lines: Log[Line] = field(default_factory=Log[Line])`. Outside a durable server it works in memory.
    """

    _shape = "log"

    def append(self, entry: V) -> int:
        """Appends an entry, and returns its number."""
        return int(self._write({"push": _state.dump_row(entry, self._types()[1], "the entry")}))

    def numbers(self) -> range:
        """The numbers of the entries that the log still has."""
        return range(*self._execute("numbers"))

    def get(self, number: int) -> V | None:
        """The entry of that number, or `None`."""
        read = None if number < 0 else self._get(self._key(number))
        return None if read is None else read.value

    def items(
        self, start: int | None = None, stop: int | None = None, *, reverse: bool = False
    ) -> Iterator[tuple[int, V]]:
        """The numbers and entries from `start` to before `stop`, without those that are appended meanwhile."""
        end = self.numbers().stop
        stop = end if stop is None else max(min(stop, end), 0)
        return self._items(bounds(max(start or 0, 0), stop, None, reverse, int))

    def __iter__(self) -> Iterator[V]:
        return (entry for _, entry in self.items())

    def __reversed__(self) -> Iterator[V]:
        return (entry for _, entry in self.items(reverse=True))

    def drop_before(self, number: int) -> None:
        """Drops the entries before that number."""
        self._write({"drop_before": number})

    def keep_last(self, count: int) -> None:
        """Drops all but the last `count` entries."""
        self._write({"keep_last": count})


class Map(Collection, Generic[K, V]):
    """A field with values by key, in the order of the keys. A turn reads and writes only the rows that it uses.

    Declare it as `items: Map[str, Item] = field(default_factory=Map[str, Item])`. A value that is read is a copy, so
    assign it after a change. Outside a durable server it works in memory.
    """

    _shape = "map"
    _are_keys_checked = False

    def __getitem__(self, key: K) -> V:
        read = self._get(self._key(key))
        if read is None:
            raise KeyError(key)
        value: V = read.value
        return value

    @overload
    def get(self, key: K) -> V | None: ...
    @overload
    def get(self, key: K, default: D) -> V | D: ...
    def get(self, key: K, default: Any = None) -> Any:
        """The value of a key, or `default`."""
        read = self._get(self._key(key))
        return default if read is None else read.value

    def __contains__(self, key: K) -> bool:
        name = self._key(key)
        if self._execute({"get": name}) is not None:
            return True
        self._check_keys(name)
        return False

    def __setitem__(self, key: K, value: V) -> None:
        name, of = self._key(key), self._types()[1]
        text = _state.dump_row(value, of, "the value")
        if unknown := self._unknown(name, value):
            text = unknown.restore(value)
        self._check_keys(name)
        self._write({"insert": [name, text]})
        self._rows.watched.pop((self._slot, name), None)

    def __delitem__(self, key: K) -> None:
        name = self._key(key)
        if not self._write({"remove": name}):
            self._check_keys(name)
            raise KeyError(key)
        self._rows.watched.pop((self._slot, name), None)

    @overload
    def pop(self, key: K) -> V: ...
    @overload
    def pop(self, key: K, default: D) -> V | D: ...
    def pop(self, key: K, *default: Any) -> Any:  # type: ignore[misc]
        """Removes a key, and returns its value. Without a `default`, a missing key raises `KeyError`."""
        if default and key not in self:
            return default[0]
        value = self[key]
        del self[key]
        return value

    def items(
        self, start: K | None = None, stop: K | None = None, *, prefix: object = None, reverse: bool = False
    ) -> Iterator[tuple[K, V]]:
        """The rows from `start` to before `stop`, or those whose tuple key begins with the elements of `prefix`."""
        wanted = bounds(start, stop, prefix, reverse, self._types()[0])
        self._check_keys(str(wanted["start"] or wanted["stop"] or "null"))
        return self._items(wanted)

    def __iter__(self) -> Iterator[K]:
        return (key for key, _ in self.items())

    def _get(self, key: str) -> _Read | None:
        read = super()._get(key)
        if read is None:
            self._check_keys(key)
        return read

    def _check_keys(self, wanted: str) -> None:
        """Raises `TypeError` if the first or the last stored key is from another type."""
        if not self._are_keys_checked:
            last = {**bounds(None, None, None, True, Any), "after": None, "limit": 1}
            for key, _ in self._execute({"page": last}):
                _ordering.check_stored(_values.load(key), self._types()[0], _values.load(wanted))
            # Integers sort before floats, so only this end shows one among the keys of a `float`.
            for key, _ in self._execute({"page": {**last, "is_reversed": False}}):
                _ordering.check_stored(_values.load(key), self._types()[0])
            self._are_keys_checked = True

    def _unknown(self, key: str, value: object) -> Unknown | None:
        """The unknown fields of the row that a value replaces."""
        if isinstance(value, str | int | float):
            return None
        for read in self._rows.watched.get((self._slot, key), ()):
            if read.value is value:
                return read.unknown
        unknown, text = Unknown(), self._execute({"get": key})
        if text is not None:
            unknown.read(_values.load(text), self._types()[1], f"the row {key}")
        unknown.may_be_edited = (self._slot, key) in self._rows.partly_read
        return unknown


def is_log(hint: Any) -> bool:
    """Whether the annotation of a collection is that of a `Log`."""
    return (get_origin(hint) or hint) is Log


def row_types(hint: Any) -> tuple[Any, Any]:
    """The types of keys and values in the annotation of a collection."""
    parts = get_args(hint)
    if is_log(hint):
        return int, parts[0] if parts else Any
    return (parts[0], parts[1]) if parts else (Any, Any)


def bounds(start: object, stop: object, prefix: object, reverse: bool, of: Any) -> dict[str, object]:
    """A range of keys, each in JSON. The type decides how a key is stored, as for the 1 of a `float`."""
    if prefix is not None and not (start is None and stop is None):
        raise ValueError("give `prefix`, or `start` and `stop`, not both")

    def dump(key: object) -> str | None:
        if key is None:
            return None
        return _ordering.dump(key if of is Any else _values.load(_values.dump(key), of))

    first = None if prefix is None else _ordering.dump(_ordering.prefix_as(prefix, of))
    return {
        "start": dump(start),
        "stop": dump(stop),
        "prefix": first,
        "is_reversed": reverse,
        "is_literal": _ordering.is_literal(of),
    }
