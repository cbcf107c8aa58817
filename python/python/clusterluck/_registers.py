"""The value of a register, and the condition of a write."""

from collections import OrderedDict
from dataclasses import dataclass
from typing import Any, Generic, TypeVar

from clusterluck import _values
from clusterluck._unknown import Unknown

T = TypeVar("T")

ABSENT = 0
"""The version of a register without a value."""


@dataclass(frozen=True)
class Register(Generic[T]):
    """A register at one moment."""

    key: str
    value: T | None
    """The value, or `None` if there is none."""
    version: int
    """Identifies the write, for `if_version`. Later writes have higher versions. It is 0 without a value."""


def expected(if_version: int | None, if_absent: bool) -> int | None:
    """The version that a write expects."""
    if if_absent and if_version is not None:
        raise ValueError("give `if_version` or `if_absent`, not both")
    return ABSENT if if_absent else if_version


def register(text: str, of: Any) -> Register[Any]:
    """Decodes a register. Raises `ValueError` if its value has another type."""
    key, value, version = _values.load(text)
    return Register(key, None if version == ABSENT else _values.read(value, of, f"the register {key!r}"), version)


PARTLY_READ_MAX = 4096

_partly_read = OrderedDict[tuple[str, str], tuple[Register[Any], Unknown]]()
"""The last read of each register that had fields which its class lacks. A node sees only JSON, and cannot keep them."""


def remembered(name: str, text: str, of: Any) -> Register[Any]:
    """Like `register`. It remembers the fields that the value's classes lack, for `dump`."""
    key, plain, version = _values.load(text)
    unknown = Unknown()
    read = Register(key, None if version == ABSENT else unknown.read(plain, of, f"the register {key!r}"), version)
    if unknown:
        _partly_read[name, key] = read, unknown
        if len(_partly_read) > PARTLY_READ_MAX:
            _partly_read.popitem(last=False)
    return read


def must_read(name: str, key: str, value: object, version: int | None) -> bool:
    """Whether the register has had unknown fields, and its last read is not what this write is based on."""
    read, _ = _partly_read.get((name, key), (None, None))
    return read is not None and type(read.value) is type(value) and _unknown(name, key, value, version) is None


def dump(name: str, key: str, value: object, of: Any, version: int | None) -> str:
    """A value in JSON, with the unknown fields of the version that it replaces."""
    text = _values.dump_as(value, of)
    unknown = _unknown(name, key, value, version)
    return text if unknown is None else unknown.restore(value)


def _unknown(name: str, key: str, value: object, version: int | None) -> Unknown | None:
    read, unknown = _partly_read.get((name, key), (None, None))
    return unknown if read is not None and (read.version == version or read.value is value) else None
