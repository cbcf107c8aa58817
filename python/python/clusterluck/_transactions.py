"""The parts of a transaction, and its outcome. The blocking and the asyncio interface share them."""

import inspect
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import Any, Generic, Literal, TypeVar

from clusterluck import _native, _values
from clusterluck._errors import CallFailed, Refused
from clusterluck._keys import Methods
from clusterluck._quoting import shorten
from clusterluck._registers import Write, expected, remembered

T = TypeVar("T")


@dataclass(frozen=True)
class Part:
    """An operation on one key, for `atomically`. Creating it sends nothing, and it can be used again."""

    _verb: Literal["call", "cast", "get", "put"]
    _to: tuple[str, str]
    _read: Callable[[str], Any] = field(repr=False)
    _tag: str = ""
    _text: str | None = None
    _expected: int | None = None
    _classes: str | None = field(default=None, repr=False, compare=False)


class ServerParts(Methods):
    """Makes parts for a durable server. `accounts.part("ada").add(2)` is short for `….call("add", 2)`."""

    def __init__(self, kind: str, key: str) -> None:
        self._to = (kind, _checked(key))

    def call(self, message: str, value: object = None, *, reply: Any = Any) -> Part:
        """A call. Its result is the reply, as the type `reply`."""
        return Part("call", self._to, lambda text: _values.load(text, reply), message, _values.dump_message(value))

    def cast(self, message: str, value: object = None) -> Part:
        """A cast, whose turn runs in the transaction. Its result is `None`."""
        return Part("cast", self._to, _values.load, message, _values.dump_message(value))


class RegisterParts(Generic[T]):
    """Makes parts for a register. A condition that does not hold refuses the transaction."""

    def __init__(self, name: str, key: str, of: Any) -> None:
        self._to, self._of = (name, _checked(key)), of

    def get(self) -> Part:
        """A read. Its result is a `Register`."""
        return Part("get", self._to, lambda text: remembered(self._to[0], text, self._of))

    def set(self, value: T, *, if_version: int | None = None, if_absent: bool = False) -> Part:
        """A write. Its result is the new version."""
        condition = expected(if_version, if_absent)
        write = Write(self._to, value, self._of, condition)
        return Part("put", self._to, int, _text=write.text, _expected=condition, _classes=write.classes)

    def remove(self, *, if_version: int | None = None) -> Part:
        """A removal. Its result is `None`."""
        return Part("put", self._to, lambda _: None, _expected=if_version)


class Transaction:
    """A request, and how to read its outcome."""

    def __init__(
        self, store: _native.Store, parts: Iterable[Part], idempotency_key: str | None, timeout: float
    ) -> None:
        self._parts = list(parts)
        for position, part in enumerate(self._parts):
            if not isinstance(part, Part):
                ran = "" if inspect.isawaitable(part) else " If it is the reply to a call, that has taken effect alone."
                raise TypeError(
                    f"part {position} is {type(part).__name__}: write `kind.part(key).method(…)`, "
                    f"not `kind[key].method(…)`.{ran}"
                )
        described = [
            (part._verb, part._to, part._tag, part._text, part._classes, part._expected) for part in self._parts
        ]
        self.job = store.atomically(described, (idempotency_key, timeout))

    def results(self, outcome: str) -> list[Any]:
        """The result of each part. Raises `Refused`."""
        position, texts = _values.load(outcome)
        if position is not None:
            error, key = _values.load(texts[0]), "/".join(self._parts[position]._to)
            if isinstance(error, dict) and list(error) == ["Err"]:
                error = error["Err"]
            reason = f"part {position} ({key!r}) has refused the transaction: {shorten(repr(error))}"
            raise Refused(reason, "no", position, error)
        try:
            return [part._read(text) for part, text in zip(self._parts, texts, strict=True)]
        except Exception as error:
            raise CallFailed(f"it was committed, but a reply cannot be read: {error}", "yes") from None


def _checked(key: str) -> str:
    if not isinstance(key, str):
        raise TypeError(f"a key is a str, not {type(key).__name__}")
    return key
