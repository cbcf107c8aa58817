"""The value of a register, and the condition of a write."""

import time
from collections import OrderedDict
from dataclasses import dataclass
from typing import Any, Generic, TypeVar

from clusterluck import _classes, _values
from clusterluck._errors import CallTimeout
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


_declared = OrderedDict[str, list[Any]]()
"""The types that this process has given to the registers of each name."""


def declare(name: str, of: Any) -> None:
    """Notes the type of some registers, for the writes that have none."""
    if of is not Any and of not in (types := _declared.setdefault(name, [])):
        types.append(of)
    if len(_declared) > READS_MAX:
        _declared.popitem(last=False)


class Write:
    """A new value, with the stored fields that its classes lack. A node sees only JSON, and cannot keep them."""

    def __init__(self, to: tuple[str, str], value: object, of: Any, version: int | None) -> None:
        self._of, self._version = of, version
        self._bare = self.text = _values.dump_as(value, of)
        self._kept = Unknown()
        """The unknown fields that `text` accounts for."""
        self.must_read = False
        """Whether `text` may lack fields, so that `merged` takes its place."""
        if version == ABSENT or next(_classes.outermost(value), None) is None:
            return
        read = _reads.get(to)
        if read is not None and (read.value is value or (of is not Any and (read.of, read.version) == (of, version))):
            self._of, self._kept = read.of, read.unknown
            self.must_read = read.version != version
            if read.unknown:
                self.text = read.unknown.restore(value)
            return
        if of is Any:
            self._of = _known_type(to[0], value, read)
        self.must_read = self._of is not Any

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
        return self.text if self._kept.includes(unknown) else unknown.restore(_values.load(self._bare, self._of))

    def request(self, stored: str | None, idempotency_key: str | None) -> tuple[str, int | None]:
        """The text and the version to expect. `stored` is the register, if `must_read`.

        A write without a condition expects the version that it has merged, and is repeated after a conflict.
        An idempotency key rules that out, because each repetition must have the same condition.
        """
        if stored is None:
            return self.text, self._version
        has_own_condition = self._version is not None or idempotency_key is not None
        return self.merged(stored), self._version if has_own_condition else _values.load(stored)[2]


class Attempts:
    """The time for a write and its repetitions."""

    def __init__(self, timeout: float) -> None:
        self.timeout = timeout
        """For the current attempt."""
        self._deadline = time.monotonic() + timeout

    def repeat(self) -> None:
        """Begins another attempt. Raises `CallTimeout`."""
        self.timeout = self._deadline - time.monotonic()
        if self.timeout <= 0:
            raise CallTimeout("other writes kept changing the register, so nothing was written", "no") from None


def _known_type(name: str, value: object, read: _Read | None) -> Any:
    """The type for a write that has none. Its class would not do, because it may replace an object of another one."""
    if read is not None and read.unknown and _fits(value, read.of):
        return read.of
    types = [of for of in _declared.get(name, ()) if _fits(value, of)]
    return types[0] if len(types) == 1 else Any


def _fits(value: object, of: Any) -> bool:
    try:
        _values.dump_as(value, of)
    except TypeError:
        return False
    return True
