"""The requests for the runs and queues of workflows."""

from collections.abc import Callable, Iterable
from typing import Any, Generic, Literal, TypeVar

from clusterluck import _operating, _runs, _values
from clusterluck._native import Queue, Runs
from clusterluck._operating import Conditions, QueueSummary, Rate, Resumed, Tally, Time, Undone, since_1970
from clusterluck._requests import Items, Request, Rows, is_true, nothing
from clusterluck._runs import JournalEntry, ListedRun, Overlap, Progress, RunStatus, RunSummary

T = TypeVar("T")

CurrentRuns = Callable[[], Runs]
"""A blocking client has other ones after a fork."""


class RunRequests(Generic[T]):
    """Those of one run."""

    def __init__(self, runs: CurrentRuns, key: str, of: Any) -> None:
        self._runs = runs
        self._key = key
        self._of = of

    def start(self, input: object, timeout: float) -> Request[bool]:
        return Request(self._runs().start(self._key, _values.dump(input), timeout), is_true)

    def result(self, timeout: float | None) -> Request[T]:
        return Request(self._runs().result(self._key, None, timeout), self._read_result)

    def execute(self, input: object, timeout: float | None) -> Request[T]:
        return Request(self._runs().result(self._key, _values.dump(input), timeout), self._read_result)

    def signal(self, name: str, value: object, idempotency_key: str | None, timeout: float) -> Request[None]:
        return Request(self._runs().signal(self._key, (name, _values.dump(value)), (idempotency_key, timeout)), nothing)

    def cancel(self, timeout: float) -> Request[bool]:
        return Request(self._runs().cancel(self._key, timeout), is_true)

    def terminate(self, timeout: float) -> Request[None]:
        return Request(self._runs().terminate(self._key, timeout), nothing)

    def retry(self, timeout: float) -> Request[bool]:
        return Request(self._runs().retry(self._key, timeout), is_true)

    def discard_set_aside(self, timeout: float) -> Request[bool]:
        return Request(self._runs().discard_set_aside(self._key, timeout), is_true)

    def accept(self, timeout: float) -> Request[bool]:
        return Request(self._runs().accept(self._key, timeout), is_true)

    def resume(
        self,
        to: str | None,
        undoes: Undone,
        keep: Iterable[str],
        keep_all: bool,
        repeat: Iterable[str],
        dry_run: bool,
        timeout: float,
    ) -> Request[Resumed]:
        """With `to`, it is a rewind."""
        choices = _operating.choices(to, undoes, keep, keep_all, repeat, dry_run)
        return Request(self._runs().resume(self._key, choices, timeout), _operating.resumed)

    def delete(self, timeout: float) -> Request[bool]:
        return Request(self._runs().delete(self._key, timeout), is_true)

    def pause(self, timeout: float) -> Request[bool]:
        return Request(self._runs().pause(self._key, timeout), is_true)

    def run_now(self, timeout: float) -> Request[bool]:
        return Request(self._runs().run_now(self._key, timeout), is_true)

    def set_overlap(self, policy: Overlap, timeout: float) -> Request[bool]:
        return Request(self._runs().set_overlap(self._key, policy, timeout), is_true)

    def describe(self) -> Request[RunSummary]:
        return Request(self._runs().describe(self._key), _runs.summary)

    def journal(self, reverse: bool, after: str | None, timeout: float) -> Rows[JournalEntry]:
        return Rows(self._runs().journal(self._key, (reverse, after, timeout)), _runs.entry, after)

    def follow(self, of: Any, start: int, after: str | None) -> Rows[Progress[Any]]:
        return Rows(self._runs().follow(self._key, start, after), _runs.progress(of), after)

    def progress(self, of: Any, start: int, after: str | None) -> Rows[Progress[Any]]:
        return Rows(self._runs().progress(self._key, start, after), _runs.progress(of), after)

    def _read_result(self, text: str) -> T:
        result: T = _values.answer(text, self._of)
        return result


class SelectionRequests:
    """Those of the runs that match a filter."""

    def __init__(self, runs: CurrentRuns, conditions: Conditions, command_id: str | None) -> None:
        self._runs = runs
        self.conditions = conditions
        self._id = command_id

    def keys(self) -> Items[str]:
        return Items(self._runs().keys(self.conditions), _values.load)

    def count(self) -> Request[int]:
        return Request(self._runs().count(self.conditions), int)

    def change(self, action: Literal["Cancel", "Terminate", "Accept", "Delete"]) -> Request[Tally]:
        return Request(self._runs().change_all(self.conditions, action, self._id), _operating.tally)

    def resume(
        self, to: str | None, undoes: Undone, keep: Iterable[str], keep_all: bool, repeat: Iterable[str], dry_run: bool
    ) -> Request[Tally]:
        """With `to`, it is a rewind."""
        choices = _operating.choices(to, undoes, keep, keep_all, repeat, dry_run)
        return Request(self._runs().resume_all(self.conditions, choices, self._id), _operating.tally)


class WorkflowRequests:
    """Those of a kind of workflows."""

    def __init__(self, runs: CurrentRuns) -> None:
        self._runs = runs

    def list(self, status: RunStatus, reverse: bool, after: str | None, timeout: float) -> Rows[ListedRun]:
        return Rows(self._runs().list(status, (reverse, after, timeout)), ListedRun, after)

    def labelled(self, label: str, reverse: bool, after: str | None, timeout: float) -> Rows[ListedRun]:
        return Rows(self._runs().labelled(label, (reverse, after, timeout)), ListedRun, after)


class QueueRequests:
    """Those of one queue."""

    def __init__(self, queue: Callable[[], Queue]) -> None:
        self._queue = queue

    def describe(self) -> Request[QueueSummary]:
        return Request(self._queue().describe(), _operating.queue)

    def set_paused(self, is_paused: bool) -> Request[QueueSummary]:
        return Request(self._queue().set_paused(is_paused), _operating.queue)

    def set_limits(
        self, concurrency: int | None, rate: Rate | None, per_tenant: int | None, rate_per_tenant: Rate | None
    ) -> Request[QueueSummary]:
        job = self._queue().set_limits(None, (concurrency, rate), (per_tenant, rate_per_tenant))
        return Request(job, _operating.queue)

    def set_tenant_limits(self, tenant: str, concurrency: int | None, rate: Rate | None) -> Request[QueueSummary]:
        return Request(self._queue().set_limits(tenant, (concurrency, rate), (None, None)), _operating.queue)

    def reset_limits(self, tenant: str | None) -> Request[QueueSummary]:
        return Request(self._queue().reset_limits(tenant), _operating.queue)


def conditions(
    status: RunStatus | Literal["open"] | None, label: str | None, prefix: str, since: Time | None, until: Time | None
) -> Conditions:
    return status, label, prefix, since_1970(since), since_1970(until)
