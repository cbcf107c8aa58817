"""Tables of values that several members hold."""

import json
from collections.abc import Iterator
from typing import Any, Generic, Literal, TypeVar

from clusterluck import _native, _values
from clusterluck._peer import TIMEOUT, Base

T = TypeVar("T")

Name = str | bytes
Key = Name | tuple[Name, Name]
"""A row, or a row and a field of it."""
Found = str | tuple[str, str]
"""The same as a scan gives it. Bytes that are no text are as `os.fsdecode` has them."""

_Wanted = tuple[Literal["get", "set", "remove"], bytes, bytes | None, str | None, float | None, float]


class Table(Generic[T]):
    """Values of one type, each at several members. From `Node.table`."""

    def __init__(self, node: Base, native: _native.Table, of: Any) -> None:
        self._kept_open, self._native, self._of = node, native, of

    def get(self, key: Key, *, timeout: float = TIMEOUT) -> T | None:
        """The value of a key, or `None`. If writers did not see each other there are several, and this is one of them.

        Raises `CallFailed`, as all that a table does.
        """
        found: T | None = value(self._native.run(getting(key, timeout)), self._of)
        return found

    def set(self, key: Key, value: T, *, expires: float | None = None, timeout: float = TIMEOUT) -> None:
        """Sets a key to a value, which `expires` after so many seconds. It returns when a majority of holders have stored it."""
        self._native.run(setting(key, value, expires, timeout))

    def remove(self, key: Key, *, timeout: float = TIMEOUT) -> None:
        """Removes a row with its fields, or one field. It never comes back."""
        self._native.run(removing(key, timeout))

    def scan(self) -> Iterator[tuple[Found, T]]:
        """All keys with their values, in no order. What is written meanwhile may or may not be among them."""
        pages = self._native.scan()
        while found := page(pages.next(), self._of):
            yield from found


def getting(key: Key, timeout: float) -> _Wanted:
    """What the native part is asked for."""
    return ("get", *_bytes(key), None, None, timeout)


def setting(key: Key, value: object, expires: float | None, timeout: float) -> _Wanted:
    """The same, for a value that is written."""
    return ("set", *_bytes(key), _values.dump(value), expires, timeout)


def removing(key: Key, timeout: float) -> _Wanted:
    """The same, for one that is removed."""
    return ("remove", *_bytes(key), None, None, timeout)


def value(text: str, of: Any) -> Any:
    """What was read."""
    return None if text == "null" else _values.load(text, of)


def page(text: str, of: Any) -> list[tuple[Found, Any]]:
    """A part of a scan."""
    return [(_found(row, field), _values.read(plain, of)) for row, field, plain in json.loads(text)]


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
