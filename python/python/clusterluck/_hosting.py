"""Durable servers that are written in Python: their turns, and the effects that commit with them."""

import contextlib
import dataclasses
import math
import threading
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from datetime import datetime
from typing import Any

from clusterluck import _delivered, _values
from clusterluck._changes import Decode, Feed, read_batch
from clusterluck._collections import Rows, running
from clusterluck._coroutines import Coroutines
from clusterluck._defaults import FirstStates, adds_time
from clusterluck._errors import Error
from clusterluck._handlers import Handlers, Method, Refused
from clusterluck._quoting import shorten
from clusterluck._registers import Write
from clusterluck._stored import Loaded, StateClass, Stored

RUNS_MAX = 8
"""The threads that one method of one key may occupy. A hung handler outlives its turn, and each retry adds one."""


@dataclasses.dataclass(frozen=True)
class Retry:
    """How a kind retries a reminder or message whose turn has failed. Times are in seconds."""

    first: float = 1
    """The delay after the first failure. It doubles with each further one."""
    longest: float = 3_600
    """The limit of that delay."""
    set_aside_after: int | None = None
    """After this many failures the item waits for `retry_failing` or `discard_failing`, and later messages pass it."""

    def __post_init__(self) -> None:
        require_positive(first=self.first, longest=self.longest)
        if self.longest < self.first:
            raise ValueError(f"`longest` is {self.longest}: give at least `first`, which is {self.first}")
        if self.set_aside_after is not None and not 1 <= self.set_aside_after < 2**32:
            raise ValueError(f"`set_aside_after` is {self.set_aside_after}: give a whole number from 1")


class Turn:
    """One run of a durable server's handler. A handler gets it as its first parameter, if that has this type.

    Its effects commit together with the state and the reply. If the handler raises an exception, none of them does.
    Times are in seconds. A message is the name of a method, and a value as for a call.
    """

    def __init__(
        self, key: str, kind: str, kinds: Mapping[str, "HostedKind"], is_abandoned: Callable[[], bool] = lambda: False
    ) -> None:
        self.key = key
        """The server's key."""
        self._kind, self._kinds = kind, kinds
        self._effects: list[dict[str, object]] = []
        self._is_deleted = False
        self._has_returned, self._is_abandoned = False, is_abandoned

    @property
    def has_ended(self) -> bool:
        """Whether the handler has returned, or the turn was rolled back while it runs, as by the time limit."""
        return self._has_returned or self._is_abandoned()

    def remind(self, name: str, delay: float, message: str, value: object = None) -> None:
        """Casts a message to this key after `delay`, exactly once. It replaces the reminder of that name."""
        self._remind(name, {"after": _seconds(delay)}, message, value)

    def remind_at(self, name: str, due: datetime | float, message: str, value: object = None) -> None:
        """Like `remind`, at a time of the leader's wall clock: an aware `datetime`, or seconds since 1970."""
        if isinstance(due, datetime) and due.utcoffset() is None:
            raise ValueError("a naive `datetime` would be read in the time zone of any leader: give it a `tzinfo`")
        self._remind(name, {"at": _seconds(due.timestamp() if isinstance(due, datetime) else due)}, message, value)

    def remind_every(self, name: str, period: float, message: str, value: object = None) -> None:
        """Like `remind`, repeatedly. Missed runs are coalesced. Setting the same reminder again changes nothing."""
        if not period > 0:
            raise ValueError(f"the period is {period}: give a positive number of seconds")
        self._remind(name, {"every": _seconds(period)}, message, value)

    def remind_cron(self, name: str, expression: str, message: str, value: object = None, *, zone: str = "UTC") -> None:
        """Like `remind_every`, by a line of crontab, Kubernetes or Quartz, in an IANA time zone.

        A sixth field, the first, is for seconds. Weekdays count from 0 for Sunday, but Quartz counts from 1, so its
        lines must name them. When clocks change, a fixed time runs once, and a wildcard in the minute or hour follows
        real time.
        """
        self._remind(name, {"cron": [expression, zone]}, message, value)

    def cancel_reminder(self, name: str) -> None:
        """Deletes the reminder of that name, if there is one."""
        self._add("cancel", name)

    def send(self, kind: str, key: str, message: str, value: object = None) -> None:
        """Casts a message to another durable server, where it takes effect exactly once and in order.

        If that key is absent, the message is set aside for an operator.
        """
        self._add("send", [kind, key, self._message(kind, message, value)])

    def send_if_exists(self, kind: str, key: str, message: str, value: object = None) -> None:
        """Like `send`, but the message is dropped if that key has no stored state when its turn comes."""
        self._add("send_if_exists", [kind, key, self._message(kind, message, value)])

    def set_register(self, registers: str, key: str, value: object, *, of: Any = Any) -> None:
        """Sets a key of the registers of that name, by a message as `send` does.

        `of` is the type of their values. With it the register keeps the fields that the type lacks.
        The default is the type that this process has given to `registers`, if exactly one fits the value.
        Without a type, a value that has a dataclass or a model is a `TypeError`.
        """
        write = Write((registers, key), value, of, None)
        self._add("register", [registers, key, write.text, write.classes])

    def remove_register(self, registers: str, key: str) -> None:
        """Removes a key of the registers of that name, by a message as `send` does."""
        self._add("register", [registers, key, None, None])

    def publish(self, group: str, message: str, value: object = None) -> None:
        """Casts a message to the members of a group after the commit, at most once."""
        self._add("publish", [group, [message, _values.dump(value)]])

    def emit(self, stream: str, event: object) -> None:
        """Appends an event to a stream that `Node.declare_stream` has declared."""
        self._add("emit", [stream, _values.dump(event)])

    def delete(self) -> None:
        """Deletes the key with its collections and reminders when the turn commits."""
        self._require_running()
        self._is_deleted = True

    def _remind(self, name: str, due: object, message: str, value: object) -> None:
        self._add("remind", [name, due, self._message(self._kind, message, value)])

    def _message(self, kind: str, message: str, value: object) -> list[str]:
        """A stored message that no handler can read is retried without end, so it is checked now."""
        if kind not in self._kinds:
            raise ValueError(f"this node runs no durable kind `{shorten(kind)}`; it runs: {', '.join(self._kinds)}")
        text = _values.dump_message(value)
        try:
            self._kinds[kind].handlers.read(message, text)
        except Refused as refused:
            raise ValueError(str(refused)) from None
        return [message, text]

    def _add(self, effect: str, arguments: object) -> None:
        self._require_running()
        self._effects.append({effect: arguments})

    def _require_running(self) -> None:
        if self.has_ended:
            raise Error("this turn has ended: a `Turn` works only until its handler returns or is rolled back")


class HostedKind:
    """Durable servers of one class. Each turn makes an instance from the stored fields."""

    def __init__(self, state: StateClass, coroutines: Coroutines) -> None:
        self.state = state
        self._coroutines = coroutines
        self.handlers = Handlers(state.of, Turn, prefers_names=True)
        self.handlers.methods |= {name: Method(each, Turn, True) for name, each in state.constructors.items()}
        self._runs: Counter[tuple[str, Method]] = Counter()
        self._lock = threading.Lock()
        self._first_states = FirstStates()
        self._feeds: dict[str | None, tuple[Feed, Decode]] = {}

    def add_feed(self, field: str | None, feed: Feed) -> dict[str, object]:
        """Adds the feed of the states, or of the collection in a field. Returns its settings for the extension."""
        if not isinstance(feed, Feed):
            raise TypeError(f"a feed of changes is declared as `Feed()`, not as {feed!r}")
        require_positive(keep=feed.keep, timeout=feed.timeout)
        if feed.limit is not None and not 1 <= feed.limit < 2**64:
            raise ValueError(f"`limit` is {feed.limit}: give a positive number of bytes")
        decode = _delivered.states_of(self.state) if field is None else _delivered.rows_of(self.state, field)
        self._feeds[field] = (feed, decode)
        return {
            "field": field,
            "consumers": list(feed.consumers),
            "mirrors": list(feed.mirrors),
            "limit": feed.limit,
            "refuses": feed.when_full == "refuse",
            "keep": feed.keep,
            "timeout": feed.timeout,
        }

    def consume(self, field: str | None, consumer: str, plain: Any) -> None:
        """Runs a consumer. An unreadable change fails its batch, which the store halves until only that one fails."""
        feed, decode = self._feeds[field]
        batch, errors = read_batch(plain, decode)
        if errors:
            raise errors[0]
        self._coroutines.finish({**feed.consumers, **feed.mirrors}[consumer](batch))

    def run(self, turn: Turn, stored: Stored | None, rows: Rows, tag: str, text: str) -> dict[str, object]:
        """Runs a handler, and returns all that is to be committed."""
        method, arguments = self.handlers.read(tag, text)
        with self._counted((turn.key, method), tag):
            running.set(rows)
            try:
                if stored is None and self.state.constructors:
                    return self._create(turn, rows, method, arguments)
                return self._run(turn, stored, rows, method, arguments)
            finally:
                running.set(None)
                rows.adopt_fields = lambda: None

    @contextlib.contextmanager
    def _counted(self, run: tuple[str, Method], tag: str) -> Iterator[None]:
        with self._lock:
            if self._runs[run] == RUNS_MAX:
                raise Refused(
                    f"`{tag}` still hangs in {RUNS_MAX} ended turns of this key: unblock it, or restart the node"
                )
            self._runs[run] += 1
        try:
            yield
        finally:
            with self._lock:
                self._runs[run] -= 1
                if self._runs[run] == 0:
                    del self._runs[run]

    def _create(self, turn: Turn, rows: Rows, method: Method, arguments: list[Any]) -> dict[str, object]:
        """The store gives an absent key only the message of a constructor."""
        try:
            returned = method.method(self.state.of, *([turn] if method.takes_context else []), *arguments)
            created = self._coroutines.finish(returned)
        finally:
            turn._has_returned = True
        if not isinstance(created, self.state.of):
            raise TypeError(f"a constructor must return the new {self.state.of.__name__}")
        loaded = Loaded(self.state, turn.key, None, rows, created=created)
        slots, text = loaded.slots(), loaded.text()
        loaded.check(text)
        rows.check_reads()
        return _outcome(turn, None, loaded.to_store(text, slots), has_only_defaults=False)

    def _run(
        self, turn: Turn, stored: Stored | None, rows: Rows, method: Method, arguments: list[Any]
    ) -> dict[str, object]:
        loaded = Loaded(self.state, turn.key, stored, rows)
        before, rows.adopt_fields = (loaded.text(), loaded.slots()), loaded.adopt_fields
        try:
            returned = method.method(loaded.server, *([turn] if method.takes_context else []), *arguments)
            reply = self._coroutines.finish(returned)
        finally:
            turn._has_returned = True
        slots, text = loaded.slots(), loaded.text()
        loaded.check(text)
        rows.check_reads()
        is_read = is_unchanged = (text, slots) == before and not rows.has_changed
        if is_unchanged and (stored is None or stored[1] != text):
            # A generated default, such as a random token, has to be stored: the next turn would get another.
            is_unchanged = not self._may_vary(text, turn.key, stored, rows)
        return _outcome(turn, reply, None if is_unchanged else loaded.to_store(text, slots), has_only_defaults=is_read)

    def _may_vary(self, text: str, key: str, stored: Stored | None, rows: Rows) -> bool:
        def again() -> str:
            return Loaded(self.state, key, stored, rows).text()

        if stored is None:
            return self._first_states.may_vary(text, key, again)
        # An earlier program cannot read a new version, so a mere read stores it only if it must.
        return text != again() or (stored[0] == self.state.version and adds_time(text, stored[1]))


def _outcome(turn: Turn, reply: object, state: Stored | None, *, has_only_defaults: bool) -> dict[str, object]:
    """All that is to be committed. `state` is `None` if it is unchanged."""
    return {
        "reply": _values.dump(reply),
        "state": state,
        "has_only_defaults": has_only_defaults,
        "effects": turn._effects,
        "is_deleted": turn._is_deleted,
    }


def require_positive(**times: float) -> None:
    """Raises `ValueError` with the name of an argument that is not a positive time."""
    for name, seconds in times.items():
        if not 0 < seconds < math.inf:
            raise ValueError(f"`{name}` is {seconds}: give a positive, finite number of seconds")


def _seconds(seconds: float) -> float:
    """A time in the past is due now."""
    if not math.isfinite(seconds):
        raise ValueError(f"the time is {seconds}: give a finite number of seconds")
    return max(seconds, 0)
