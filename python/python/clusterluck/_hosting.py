"""Durable servers that are written in Python: their turns, and the effects that commit with them."""

import dataclasses
import math
from collections.abc import Callable, Mapping
from datetime import datetime
from typing import Any

from clusterluck import _state, _values
from clusterluck._errors import Error
from clusterluck._handlers import Handlers, Refused

Upgrade = Callable[[Any], Any]
"""Converts the fields of a stored state, as plain data, into those of the next version."""


class Turn:
    """One run of a durable server's handler. A handler gets it as its first parameter, if that has this type.

    Its effects commit together with the state and the reply. If the handler raises an exception, none of them does.
    Times are in seconds. A message is the name of a method, and a value as for a call.
    """

    def __init__(self, key: str, kind: str, kinds: Mapping[str, "HostedKind"]) -> None:
        self.key = key
        """The server's key."""
        self._kind, self._kinds = kind, kinds
        self._effects: list[dict[str, object]] = []
        self._is_deleted = False
        self._has_ended = False

    def remind(self, name: str, delay: float, message: str, value: object = None) -> None:
        """Casts a message to this key after `delay`, exactly once. It replaces the reminder of that name."""
        self._remind(name, {"after": _seconds(delay)}, message, value)

    def remind_at(self, name: str, due: datetime | float, message: str, value: object = None) -> None:
        """Like `remind`, at a time of the leader's wall clock: a `datetime`, or seconds since 1970."""
        self._remind(name, {"at": _seconds(due.timestamp() if isinstance(due, datetime) else due)}, message, value)

    def remind_every(self, name: str, period: float, message: str, value: object = None) -> None:
        """Like `remind`, repeatedly. Missed runs are coalesced. Setting the same reminder again changes nothing."""
        if not period > 0:
            raise ValueError(f"the period is {period}: give a positive number of seconds")
        self._remind(name, {"every": _seconds(period)}, message, value)

    def remind_cron(self, name: str, expression: str, message: str, value: object = None, *, zone: str = "UTC") -> None:
        """Like `remind_every`, by a cron expression in an IANA time zone. A sixth field, the first, is for seconds."""
        self._remind(name, {"cron": [expression, zone]}, message, value)

    def cancel_reminder(self, name: str) -> None:
        """Deletes the reminder of that name, if there is one."""
        self._add("cancel", name)

    def send(self, kind: str, key: str, message: str, value: object = None) -> None:
        """Casts a message to another durable server, where it takes effect exactly once and in order."""
        self._add("send", [kind, key, self._message(kind, message, value)])

    def set_register(self, registers: str, key: str, value: object) -> None:
        """Sets a key of the registers of that name, by a message as `send` does."""
        self._add("register", [registers, key, _values.dump(value)])

    def remove_register(self, registers: str, key: str) -> None:
        """Removes a key of the registers of that name, by a message as `send` does."""
        self._add("register", [registers, key, None])

    def publish(self, group: str, message: str, value: object = None) -> None:
        """Casts a message to the members of a group after the commit, at most once."""
        self._add("publish", [group, [message, _values.dump(value)]])

    def delete(self) -> None:
        """Deletes the key and its reminders when the turn commits."""
        self._require_running()
        self._is_deleted = True

    def _remind(self, name: str, due: object, message: str, value: object) -> None:
        self._add("remind", [name, due, self._message(self._kind, message, value)])

    def _message(self, kind: str, message: str, value: object) -> list[str]:
        """A stored message that no handler can read is retried without end, so it is checked now."""
        if kind not in self._kinds:
            raise ValueError(f"this node runs no durable kind `{kind}`; it runs: {', '.join(self._kinds)}")
        text = _values.dump(value)
        try:
            self._kinds[kind].handlers.read(message, text)
        except Refused as refused:
            raise ValueError(str(refused)) from None
        return [message, text]

    def _add(self, effect: str, arguments: object) -> None:
        self._require_running()
        self._effects.append({effect: arguments})

    def _require_running(self) -> None:
        if self._has_ended:
            raise Error("this turn has ended: a `Turn` works only while its handler runs")


class HostedKind:
    """Durable servers of one dataclass. Each turn makes an instance from the stored fields."""

    def __init__(
        self, of: type, begin: Callable[[str], object] | None, version: int, upgrades: Mapping[int, Upgrade]
    ) -> None:
        if not (isinstance(of, type) and dataclasses.is_dataclass(of)):
            raise TypeError(f"{of!r} must be a dataclass: its fields are the stored state")
        if not 1 <= version < 2**32 or any(not 1 <= old < version for old in upgrades):
            raise ValueError("a version is a whole number from 1, and `upgrades` has only earlier versions")
        _values.check(of, of.__name__)
        _state.check_class(of)
        self.of, self.version, self.upgrades = of, version, dict(upgrades)
        self.handlers = Handlers(of, Turn, prefers_names=True)
        self.begin = begin or (lambda key: of())

    def run(self, turn: Turn, stored: tuple[int, str] | None, tag: str, text: str) -> dict[str, object]:
        """Runs a handler, and returns all that is to be committed."""
        method, arguments = self.handlers.read(tag, text)
        server = self._make(turn.key, stored)
        before = _values.dump(server)
        try:
            reply = method.method(server, *([turn] if method.takes_context else []), *arguments)
        finally:
            turn._has_ended = True
        after = _state.dump(server, self.of)
        is_unchanged = after == before
        if is_unchanged and (stored is None or stored[1] != after):
            # A generated default, such as a random token, has to be stored: the next turn would get another.
            is_unchanged = after == _values.dump(self._make(turn.key, stored))
        return {
            "reply": _values.dump(reply),
            "state": None if is_unchanged else [self.version, after],
            "effects": turn._effects,
            "is_deleted": turn._is_deleted,
        }

    def _make(self, key: str, stored: tuple[int, str] | None) -> object:
        return self.begin(key) if stored is None else self._load(*stored)

    def _load(self, version: int, text: str) -> object:
        unreadable = f"the stored state of version {version} cannot be read by this program, and is unchanged"
        if version > self.version:
            raise Refused(f"{unreadable}: {self.of.__name__} has version {self.version}")
        fields = _values.load(text)
        for old in range(version, self.version):
            if old not in self.upgrades:
                raise Refused(f"{unreadable}: `upgrades` lacks version {old}")
            fields = self.upgrades[old](fields)
        try:
            return _values.read(fields, self.of)
        except ValueError as error:
            raise Refused(f"{unreadable}: {error}") from None


def _seconds(seconds: float) -> float:
    """A time in the past is due now."""
    if not math.isfinite(seconds):
        raise ValueError(f"the time is {seconds}: give a finite number of seconds")
    return max(seconds, 0)
