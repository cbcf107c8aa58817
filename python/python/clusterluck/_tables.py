"""Replicated tables."""

from collections.abc import Iterator
from typing import Any, Generic, Literal, TypeVar

from clusterluck import _native, _values
from clusterluck._peer import TIMEOUT, Base

T = TypeVar("T")

Name = str | bytes
Key = Name | tuple[Name, Name]
"""A row, or a row and a field of it."""
Found = str | tuple[str, str]
"""A key as a scan returns it. Bytes that are not UTF-8 are escaped as by `os.fsdecode`."""

_Wanted = tuple[Literal["get", "set", "remove"], bytes, bytes | None, str | None, float | None, float]


class Table(Generic[T]):
    """A replicated table with values of one type. `Node.table` opens it."""

    def __init__(self, node: Base, native: _native.Table, of: Any) -> None:
        self._kept_open, self._native, self._of = node, native, of

    def get(self, key: Key, *, timeout: float = TIMEOUT) -> T | None:
        """The value of a key, or `None`. After concurrent writes, it returns one of the siblings.

        Raises `CallFailed`, as all table operations do.
        """
        found: T | None = value(self._native.run(getting(key, timeout)), self._of)
        return found

    def set(self, key: Key, value: T, *, expires: float | None = None, timeout: float = TIMEOUT) -> None:
        """Sets a key to a value, with a TTL of `expires` seconds. It returns when a quorum of replicas has stored it."""
        self._native.run(setting(key, value, self._of, expires, timeout))

    def remove(self, key: Key, *, timeout: float = TIMEOUT) -> None:
        """Removes a row with its fields, or one field. Removed values never reappear."""
        self._native.run(removing(key, timeout))

    def scan(self) -> Iterator[tuple[Found, T]]:
        """All keys with their values, in no order. Concurrent writes may or may not be included."""
        pages = self._native.scan()
        while found := page(pages.next(), self._of):
            yield from found


def getting(key: Key, timeout: float) -> _Wanted:
    """A request to the extension."""
    return ("get", *_bytes(key), None, None, timeout)


def setting(key: Key, value: object, of: Any, expires: float | None, timeout: float) -> _Wanted:
    """A request that writes a value. `get` returns `None` for any type."""
    return ("set", *_bytes(key), _values.dump_as(value, Any if value is None else of), expires, timeout)


def removing(key: Key, timeout: float) -> _Wanted:
    """A request that removes a value."""
    return ("remove", *_bytes(key), None, None, timeout)


def value(text: str, of: Any) -> Any:
    """Decodes the result of a read."""
    return None if text == "null" else _values.load(text, of)


def page(text: str, of: Any) -> list[tuple[Found, Any]]:
    """Decodes a page of a scan."""
    return [(_found(row, field), _values.read(plain, of)) for row, field, plain in _values.load(text)]


def _bytes(key: Key) -> tuple[bytes, bytes | None]:
    row, field = key if isinstance(key, tuple) else (key, None)
    return _encoded(row), None if field is None else _encoded(field)


def _encoded(name: Name) -> bytes:
    return name.encode(errors="surrogateescape") if isinstance(name, str) else name


def _found(row: list[int], field: list[int] | None) -> Found:
    name = _decoded(row)
    return name if field is None else (name, _decoded(field))


def _decoded(name: list[int]) -> str:
    return bytes(name).decode(errors="surrogateescape")
