"""What a caller learns about the runs of a workflow. Times are in seconds since 1970, as `time.time()` returns them."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Generic, Literal, NamedTuple, TypeVar

from clusterluck import _values

T = TypeVar("T")

RunStatus = Literal[
    "paused", "retrying", "running", "waiting", "scheduled", "failed", "cancelled", "terminated", "completed"
]
Overlap = Literal["allow", "skip", "wait", "replace"]
"""What a schedule does when it is due while an earlier run has not ended."""


class ListedRun(NamedTuple):
    """A run in a list."""

    key: str
    time: float
    """When it was started, or when it got the label by which it is listed."""


@dataclass(frozen=True)
class PendingOperation:
    """An operation that has begun and has no result yet."""

    sort: str
    """`step`, `transaction`, `sleep`, `wait` for a signal, or `child`."""
    began: float
    failures: int
    """How many attempts have failed."""
    last_error: str | None
    due: float | None
    """When a sleep ends, or when the next attempt begins."""
    child: str | None
    """The run that it waits for, as `kind/key` of the durable store."""
    target: str | None = None
    """The keys of a call, or the input of a step or child, as text for people."""
    build: str | None = None
    """The build that began it."""
    lost_attempts: int = 0
    """Those that were interrupted by the loss of their node. They may have run, and are not among the `failures`."""
    queue: str | None = None
    """The queue for whose permit it waits."""
    worker: str | None = None
    """The name of the worker that runs its task."""


@dataclass(frozen=True)
class PastRun:
    """A time at which a schedule was due."""

    due: float
    key: str | None
    """`None` if the run was skipped, because an earlier one had not ended."""
    status: RunStatus | None
    """How the run has ended. `None` until then."""


@dataclass(frozen=True)
class ScheduleSummary:
    """A schedule, which starts other runs."""

    line: str | None
    """Its cron line. `None` for a schedule of release 0.1.3."""
    next: float | None
    overlap: Overlap
    is_paused: bool
    past: list[PastRun]
    """The last 20 times at which it was due, oldest first."""


@dataclass(frozen=True)
class RunSummary:
    """The state of a run. Its finished operations are in its journal."""

    status: RunStatus
    label: str | None
    started: float
    ended: float | None
    result: Any
    """The result of a completed run, as JSON data."""
    error: str | None
    """Why it has ended without a result."""
    reason: str | None
    """Why it is paused."""
    pending: dict[str, PendingOperation]
    """The operations that it waits for, by name."""
    entries: int
    """The length of its journal."""
    restarts: int
    """How often its function has restarted with a new input."""
    is_cancelling: bool
    """Whether it was cancelled, and has not ended yet."""
    parent: str | None
    """The run that waits for it, as `kind/key` of the durable store."""
    warning: str | None = None
    """The latest problem that has not stopped it, such as a signal that was set aside."""
    is_acceptable: bool = False
    """Whether it is paused for a reason that `accept` ends."""
    queue: str | None = None
    """The queue for whose permit the whole run waits."""
    schedule: ScheduleSummary | None = None
    stopping: int = 0
    """How many tasks and blocking steps it has given up that still run. It begins no operation meanwhile."""
    view: Any = None
    """The view that its function has set, as JSON data. `None` if it has set none."""


@dataclass(frozen=True)
class JournalEntry:
    """The input of a run, a signal, or the result of an operation."""

    name: str
    sort: str
    """`input`, `signal`, `send`, `value`, or the sort of a `PendingOperation`."""
    began: float
    ended: float
    failures: int
    """How many attempts had failed before the last."""
    last_error: str | None
    result: Any
    """Its value, as JSON data."""
    error: str | None
    """The failure that the function got instead of a value."""
    target: str | None = None
    """The keys of a call, or the input of a step or child, as text for people."""
    build: str | None = None
    """The build that began it."""
    lost_attempts: int = 0
    """As in a `PendingOperation`."""
    child: str | None = None
    """The run that it has started, as `kind/key` of the durable store."""
    is_refused: bool = False
    """Whether it is a call or transaction that has committed nothing, because a handler has returned `Err`."""


@dataclass(frozen=True)
class Progress(Generic[T]):
    """An item of the log to which the steps of a run emit."""

    number: int
    """Its position. Pass the next number as `start` to resume, also in another process."""
    step: str
    event: Literal["value", "restarted", "ended"]
    """After `restarted`, discard the step's earlier values. After `ended`, the step emits no more.

    If a resume or rewind voids the step, `restarted` follows `ended`.
    """
    value: T | None
    """`None` unless the event is `value`."""


def summary(text: str) -> RunSummary:
    """Decodes the answer to `describe`."""
    fields = _with_result(_values.load(text))
    fields["view"] = _values.load(fields["view"] or "null")
    decoded: RunSummary = _values.read(fields, RunSummary)
    return decoded


def entry(fields: dict[str, Any]) -> JournalEntry:
    """Decodes a row of a journal."""
    return JournalEntry(**_with_result(fields))


def progress(of: Any) -> Callable[..., Progress[Any]]:
    """Decodes what a follower gets. A value of another type raises `ValueError`, and is then passed."""

    def decode(number: int, step: str, event: Any, value: str | None) -> Progress[Any]:
        return Progress(number, step, event, None if value is None else _values.load(value, of))

    return decode


def _with_result(fields: dict[str, Any]) -> dict[str, Any]:
    return fields | {"result": _values.load(fields["result"] or "null")}
