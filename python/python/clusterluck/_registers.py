"""The value of a register, and the condition of a write."""

from collections import OrderedDict
from dataclasses import dataclass
from typing import Any, Generic, TypeVar

from clusterluck import _classes, _outline, _values
from clusterluck._quoting import shorten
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


@dataclass(frozen=True)
class Missed:
    """A watch may have missed changes, because a leader has changed or the watcher was slow. Scan the keys again."""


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
"""The last read of each register, by its name and key. Its objects keep their unknown fields through any edit."""


def remembered(name: str, text: str, of: Any) -> Register[Any]:
    """Like `register`. It remembers the fields that the value's classes lack, for a `Write`."""
    key, plain, version = _values.load(text)
    unknown = Unknown(is_register=True)
    value = None if version == ABSENT else unknown.read(plain, of, f"the register {key!r}")
    _reads[name, key] = _Read(of, version, unknown, value if unknown else None)
    if len(_reads) > READS_MAX:
        _reads.popitem(last=False)
    return Register(key, value, version)


_declared = OrderedDict[str, list[Any]]()
"""The types that this process has given to the registers of each name."""


def declare(name: str, of: Any) -> None:
    """Notes the type of some registers, for the writes that have none."""
    if of is not Any and of not in (types := _declared.setdefault(name, [])):
        types.append(of)
    if len(_declared) > READS_MAX:
        _declared.popitem(last=False)


class Write:
    """A new value, and what the register's node needs to keep the stored fields that its classes lack."""

    def __init__(self, to: tuple[str, str], value: object, of: Any, version: int | None) -> None:
        self.text = _values.dump_as(value, of)
        self.classes: str | None = None
        """Without them the stored value is replaced whole."""
        if version == ABSENT or next(_classes.outermost(value), None) is None:
            return
        read = _reads.get(to)
        if read is not None and (read.value is value or (of is not Any and (read.of, read.version) == (of, version))):
            if read.unknown:
                self.text = read.unknown.restore(value)
            if read.version != version:
                self.classes = _outline.describe(read.of, read.version, read.unknown.names())
            return
        self.classes = _outline.describe(_known_type(to[0], value, read) if of is Any else of)


def _known_type(name: str, value: object, read: _Read | None) -> Any:
    """The type for a write that has none. Its class would not do, because it may replace an object of another one."""
    if read is not None and read.unknown and _fits(value, read.of):
        return read.of
    types = [of for of in _declared.get(name, ()) if _fits(value, of)]
    if len(types) != 1:
        raise TypeError(
            f"the registers {shorten(repr(name))} need a type, or this write would erase the fields that its classes "
            "lack: write `registers(name, Plan)`, or in a handler `turn.set_register(name, key, value, of=Plan)`"
        )
    return types[0]


def _fits(value: object, of: Any) -> bool:
    try:
        _values.dump_as(value, of)
    except TypeError:
        return False
    return True
