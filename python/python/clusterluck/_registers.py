"""The value of a register, and the condition of a write."""

from collections import OrderedDict
from dataclasses import dataclass
from typing import Any, Generic, TypeVar

from clusterluck import _classes, _values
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


@dataclass(frozen=True)
class _Read:
    of: Any
    version: int
    unknown: Unknown
    value: object
    """It is kept only if it has unknown fields."""


READS_MAX = 4096

_reads = OrderedDict[tuple[str, str], _Read]()
"""The last read of each register, by its name and key. A write that is based on it needs no further one."""


def remembered(name: str, text: str, of: Any) -> Register[Any]:
    """Like `register`. It remembers the fields that the value's classes lack, for a `Write`."""
    key, plain, version = _values.load(text)
    unknown = Unknown(is_register=True)
    value = None if version == ABSENT else unknown.read(plain, of, f"the register {key!r}")
    _reads[name, key] = _Read(of, version, unknown, value if unknown else None)
    if len(_reads) > READS_MAX:
        _reads.popitem(last=False)
    return Register(key, value, version)


class Write:
    """A new value, with the stored fields that its classes lack. A node sees only JSON, and cannot keep them."""

    def __init__(self, to: tuple[str, str], value: object, of: Any, version: int | None) -> None:
        self._of = of
        self.text = _values.dump_as(value, of)
        self.must_read = False
        """Whether `text` may lack fields, so that `merged` takes its place."""
        if version == ABSENT or next(_classes.outermost(value), None) is None:
            return
        read = _reads.get(to)
        if read is None or not (read.value is value or (read.of, read.version) == (of, version)):
            if of is Any and read is not None and read.unknown and _fits(value, read.of):
                self._of = read.of
            self.must_read = self._of is not Any
        elif read.unknown:
            self.text = read.unknown.restore(value)

    def merged(self, stored: str) -> str:
        """The text with the unknown fields of a register as it was read. A value of another type is replaced whole."""
        _, plain, version = _values.load(stored)
        if version == ABSENT:
            return self.text
        unknown = Unknown(is_register=True)
        try:
            unknown.read(plain, self._of)
        except ValueError:
            return self.text
        return unknown.restore(_values.load(self.text, self._of)) if unknown else self.text


def _fits(value: object, of: Any) -> bool:
    try:
        _values.dump_as(value, of)
    except TypeError:
        return False
    return True
