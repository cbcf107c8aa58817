"""What an operator says and learns about resumed runs, many runs and queues."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from datetime import datetime

from clusterluck import _native, _values

Rate = tuple[int, float]
"""A number of permits, and their period in seconds."""
Time = float | datetime | str
"""Seconds since 1970, an aware `datetime`, or a text as the command line takes it."""
Conditions = tuple[str | None, str | None, str, float | None, float | None]
Choices = tuple[str | None, list[tuple[str, str]], list[str], bool, list[str], bool]
Undone = Mapping[str, str] | Iterable[tuple[str, str]]
"""Compensations, each with the operation that it has reversed."""


@dataclass(frozen=True)
class Resumed:
    """What a resume has done, or would do."""

    is_changed: bool
    """`False` if the run had neither ended nor paused."""
    repeated: list[str]
    """The first 32 operations that run again."""
    renewed: list[str]
    """Those of them that get new idempotency keys."""
    count: int
    """How many run again in all."""
    kept_signals: list[str] = field(default_factory=list)
    """The signals that may answer a repeated operation, and are kept."""
    awaited_signals: list[str] = field(default_factory=list)
    """The signals that are discarded, so that the run waits for new ones."""
    passed_deadlines: list[str] = field(default_factory=list)
    """The sleeps until a time that has passed, or is about to."""
    replaced_runs: list[str] = field(default_factory=list)
    """The runs that are deleted and started again."""
    repeated_in_children: list[str] = field(default_factory=list)
    """The operations that run again in children."""
    questions: list[str] = field(default_factory=list)
    """Why children cannot be resumed. The run pauses when it reaches such a child."""


@dataclass(frozen=True)
class Tally:
    """What a change of many runs has done."""

    changed: int
    unchanged: int
    """Those that needed no change, or had ceased to match."""
    refused: int
    """Those that have refused the change, and are as they were."""
    refusals: dict[str, str]
    """The reasons of the first ten of those, by key."""
    already_changed: int = 0
    """Those of the unchanged runs that the same command had changed before it was repeated."""


@dataclass(frozen=True)
class QueueLimits:
    """The limits of a queue. `None` is no limit."""

    concurrency: int | None
    rate: Rate | None
    per_tenant: int | None
    rate_per_tenant: Rate | None


@dataclass(frozen=True)
class TenantSummary:
    """The permits that one tenant of a queue holds and awaits, and its limits."""

    running: int
    waiting: int
    concurrency: int | None
    rate: Rate | None


@dataclass(frozen=True)
class WorkerSummary:
    """One worker of a kind of tasks."""

    name: str
    slots: int
    running: int
    overdue: int
    is_draining: bool
    silent: float
    """About how many seconds ago it last polled."""
    succeeded: int = 0
    """How many of its attempts have succeeded, since the queue's leader has known it."""
    failed: int = 0
    is_on_probation: bool = False
    """It keeps failing tasks that other workers complete, and gets one at a time."""
    is_excluded: bool = False


@dataclass(frozen=True)
class TaskSummary:
    """The workers and the backlog of a kind of tasks."""

    worker_count: int
    slots: int
    """How many tasks the workers can run at once, without the draining ones."""
    overdue: int
    """How many attempts have ignored a timeout or a cancellation for a minute."""
    oldest: float | None
    """For how many seconds the oldest waiting attempt has waited."""
    unserved: float | None
    """For at least this many seconds no worker has offered to take a task. `None` while one does."""
    workers: list[WorkerSummary]
    """Up to 100 of them."""


@dataclass(frozen=True)
class QueueSummary:
    """The state of a queue."""

    limits: QueueLimits
    """Those that apply."""
    declared: QueueLimits
    """Those of the program."""
    is_paused: bool
    running: int
    """How many permits are held."""
    waiting: int
    granted: int
    """All permits so far."""
    tenants: dict[str, TenantSummary]
    """The first 100 by name that hold a permit, wait for one, or have their own limits."""
    tasks: TaskSummary | None = None
    """For the queue `task:<name>`."""


def since_1970(time: Time | None) -> float | None:
    """An age is read now, so that a selection keeps its limits."""
    if isinstance(time, datetime):
        if time.utcoffset() is None:
            raise ValueError("the time zone is ambiguous: give the `datetime` a `tzinfo`")
        time = time.isoformat()
    return _native.typed_time(time) if isinstance(time, str) else time


def choices(
    to: str | None, undoes: Undone, keep: Iterable[str], keep_all: bool, repeat: Iterable[str], dry_run: bool
) -> Choices:
    """The arguments of a resume, for the extension."""
    pairs = list(undoes.items() if isinstance(undoes, Mapping) else undoes)
    kept, repeated = ([names] if isinstance(names, str) else list(names) for names in (keep, repeat))
    return to, pairs, kept, keep_all, repeated, dry_run


def resumed(text: str) -> Resumed:
    """Decodes the answer to a resume."""
    plan, details = _values.load(text)
    return Resumed(**plan, **details)


def tally(text: str) -> Tally:
    """Decodes the answer to a change of many runs."""
    return Tally(**_values.load(text))


def queue(text: str) -> QueueSummary:
    """Decodes the answer of a queue."""
    decoded: QueueSummary = _values.load(text, QueueSummary)
    return decoded
