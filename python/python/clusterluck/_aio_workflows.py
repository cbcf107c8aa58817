"""The runs of workflows for asyncio."""

from collections.abc import AsyncIterator, Iterable
from typing import Any, Generic, Literal, TypeVar, overload

from clusterluck import _awaiting, _native
from clusterluck._awaiting import Wait
from clusterluck._keys import Kind
from clusterluck._operating import Conditions, Resumed, Tally, Time, Undone
from clusterluck._peer import TIMEOUT
from clusterluck._reading import AsyncReader
from clusterluck._runs import JournalEntry, ListedRun, Overlap, Progress, RunStatus, RunSummary
from clusterluck._workflow_requests import RunRequests, SelectionRequests, WorkflowRequests, conditions

T = TypeVar("T")
V = TypeVar("V")


class Run(Generic[T]):
    """The run of one key. As `clusterluck.Run`. Cancelling a task that awaits it does not cancel the run."""

    def __init__(self, runs: _native.Runs, wait: Wait, key: str, of: Any) -> None:
        self._wait = wait
        self._requests: RunRequests[T] = RunRequests(lambda: runs, key, of)

    async def start(self, input: object = None, *, timeout: float = TIMEOUT) -> bool:
        """Starts the run. It is safe to repeat: it then returns `False`, or raises `InputDiffers` or `RunExpired`."""
        return await _awaiting.result(self._wait, self._requests.start(input, timeout))

    async def result(self, *, timeout: float | None = None) -> T:
        """Waits for the run's end. Raises `RunFailed` if it has no result."""
        return await _awaiting.result(self._wait, self._requests.result(timeout))

    async def execute(self, input: object = None, *, timeout: float | None = None) -> T:
        """`start` and `result` in one request."""
        return await _awaiting.result(self._wait, self._requests.execute(input, timeout))

    async def signal(
        self, name: str, value: object = None, *, idempotency_key: str | None = None, timeout: float = TIMEOUT
    ) -> None:
        """Sends a signal, and returns when it is in the journal."""
        await _awaiting.result(self._wait, self._requests.signal(name, value, idempotency_key, timeout))

    async def cancel(self, *, timeout: float = TIMEOUT) -> bool:
        """Fails the operations that the run waits for, so that it can compensate. `False` if that was done before."""
        return await _awaiting.result(self._wait, self._requests.cancel(timeout))

    async def terminate(self, *, timeout: float = TIMEOUT) -> None:
        """Ends the run at once. It does not compensate."""
        await _awaiting.result(self._wait, self._requests.terminate(timeout))

    async def retry(self, *, timeout: float = TIMEOUT) -> bool:
        """Resumes a paused run, replays a waiting one, and retries failing operations now. Otherwise `False`."""
        return await _awaiting.result(self._wait, self._requests.retry(timeout))

    async def discard_set_aside(self, *, timeout: float = TIMEOUT) -> bool:
        """Deletes the starts and signals that were set aside for this key. `False` if it has none."""
        return await _awaiting.result(self._wait, self._requests.discard_set_aside(timeout))

    async def accept(self, *, timeout: float = TIMEOUT) -> bool:
        """Resumes a run that has diverged, or could not undo its work. Otherwise `False`."""
        return await _awaiting.result(self._wait, self._requests.accept(timeout))

    async def resume(
        self,
        *,
        undoes: Undone = (),
        keep: Iterable[str] = (),
        keep_all: bool = False,
        repeat: Iterable[str] = (),
        dry_run: bool = False,
        timeout: float = TIMEOUT,
    ) -> Resumed:
        """Lets a run that has failed, or was cancelled or terminated, go on from there. It also ends a pause."""
        request = self._requests.resume(None, undoes, keep, keep_all, repeat, dry_run, timeout)
        return await _awaiting.result(self._wait, request)

    async def rewind(
        self,
        to: str,
        *,
        undoes: Undone = (),
        keep: Iterable[str] = (),
        keep_all: bool = False,
        repeat: Iterable[str] = (),
        dry_run: bool = False,
        timeout: float = TIMEOUT,
    ) -> Resumed:
        """Has a run that has ended repeat the operation `to` and all later ones, with new idempotency keys."""
        request = self._requests.resume(to, undoes, keep, keep_all, repeat, dry_run, timeout)
        return await _awaiting.result(self._wait, request)

    async def delete(self, *, timeout: float = TIMEOUT) -> bool:
        """Deletes the run, and moments later its children. `False` if there was none."""
        return await _awaiting.result(self._wait, self._requests.delete(timeout))

    async def pause(self, *, timeout: float = TIMEOUT) -> bool:
        """Has a schedule start no runs until it is resumed. `False` if it was paused already."""
        return await _awaiting.result(self._wait, self._requests.pause(timeout))

    async def run_now(self, *, timeout: float = TIMEOUT) -> bool:
        """Makes a schedule due now. `False` if its policy for overlap has skipped the run."""
        return await _awaiting.result(self._wait, self._requests.run_now(timeout))

    async def set_overlap(self, policy: Overlap, *, timeout: float = TIMEOUT) -> bool:
        """Changes what a schedule does while an earlier run has not ended. `False` if it had that policy."""
        return await _awaiting.result(self._wait, self._requests.set_overlap(policy, timeout))

    async def describe(self) -> RunSummary:
        """Its status, and what it waits for."""
        return await _awaiting.result(self._wait, self._requests.describe())

    def journal(
        self, *, reverse: bool = False, after: str | None = None, timeout: float = TIMEOUT
    ) -> AsyncReader[JournalEntry]:
        """Its input, its signals and its finished operations, in order."""
        return _awaiting.reader(self._wait, self._requests.journal(reverse, after, timeout))

    @overload
    def follow(self, of: type[V], *, start: int = 0, after: str | None = None) -> AsyncReader[Progress[V]]: ...
    @overload
    def follow(self, of: Any = Any, *, start: int = 0, after: str | None = None) -> AsyncReader[Progress[Any]]: ...
    def follow(self, of: Any = Any, *, start: int = 0, after: str | None = None) -> AsyncReader[Progress[Any]]:
        """What its steps emit. It waits for new items, also after the run's end."""
        return _awaiting.reader(self._wait, self._requests.follow(of, start, after))

    @overload
    def progress(self, of: type[V], *, start: int = 0, after: str | None = None) -> AsyncReader[Progress[V]]: ...
    @overload
    def progress(self, of: Any = Any, *, start: int = 0, after: str | None = None) -> AsyncReader[Progress[Any]]: ...
    def progress(self, of: Any = Any, *, start: int = 0, after: str | None = None) -> AsyncReader[Progress[Any]]:
        """Like `follow`, but it ends with the run. Iterating raises `NoSuchRun` unless the run was started."""
        return _awaiting.reader(self._wait, self._requests.progress(of, start, after))


class Selection:
    """The runs that match a filter. As `clusterluck.Selection`."""

    def __init__(self, runs: _native.Runs, wait: Wait, conditions: Conditions, command_id: str | None = None) -> None:
        self._runs = runs
        self._wait = wait
        self._requests = SelectionRequests(lambda: runs, conditions, command_id)

    def command_id(self, name: str) -> "Selection":
        """The same runs, for a command with this id. It skips those that the same change has changed under that id."""
        return Selection(self._runs, self._wait, self._requests.conditions, name)

    def keys(self) -> AsyncIterator[str]:
        """Their keys."""
        return _awaiting.iterator(self._wait, self._requests.keys())

    async def count(self) -> int:
        """How many there are. It reads all their keys."""
        return await _awaiting.result(self._wait, self._requests.count())

    async def cancel(self) -> Tally:
        """As `Run.cancel`."""
        return await _awaiting.result(self._wait, self._requests.change("Cancel"))

    async def terminate(self) -> Tally:
        """As `Run.terminate`."""
        return await _awaiting.result(self._wait, self._requests.change("Terminate"))

    async def accept(self) -> Tally:
        """As `Run.accept`. A run whose input has an unknown field stays paused."""
        return await _awaiting.result(self._wait, self._requests.change("Accept"))

    async def delete(self) -> Tally:
        """As `Run.delete`."""
        return await _awaiting.result(self._wait, self._requests.change("Delete"))

    async def resume(
        self,
        *,
        undoes: Undone = (),
        keep: Iterable[str] = (),
        keep_all: bool = False,
        repeat: Iterable[str] = (),
        dry_run: bool = False,
    ) -> Tally:
        """As `Run.resume`."""
        return await _awaiting.result(self._wait, self._requests.resume(None, undoes, keep, keep_all, repeat, dry_run))

    async def rewind(
        self,
        to: str,
        *,
        undoes: Undone = (),
        keep: Iterable[str] = (),
        keep_all: bool = False,
        repeat: Iterable[str] = (),
        dry_run: bool = False,
    ) -> Tally:
        """As `Run.rewind`."""
        return await _awaiting.result(self._wait, self._requests.resume(to, undoes, keep, keep_all, repeat, dry_run))


class Workflows(Kind[Run[T]]):
    """A kind of workflows that Rust nodes execute. As `clusterluck.Workflows`."""

    def __init__(self, runs: _native.Runs, wait: Wait, of: Any) -> None:
        super().__init__(lambda key: Run(runs, wait, key, of))
        self._runs = runs
        self._wait = wait
        self._requests = WorkflowRequests(lambda: runs)

    def list(
        self, status: RunStatus, *, reverse: bool = False, after: str | None = None, timeout: float = TIMEOUT
    ) -> AsyncReader[ListedRun]:
        """The runs with a status, the oldest first."""
        return _awaiting.reader(self._wait, self._requests.list(status, reverse, after, timeout))

    def labelled(
        self, label: str, *, reverse: bool = False, after: str | None = None, timeout: float = TIMEOUT
    ) -> AsyncReader[ListedRun]:
        """The runs whose function has set that label, by the time at which it did."""
        return _awaiting.reader(self._wait, self._requests.labelled(label, reverse, after, timeout))

    def matching(
        self,
        *,
        status: RunStatus | Literal["open"] | None = None,
        label: str | None = None,
        prefix: str = "",
        since: Time | None = None,
        until: Time | None = None,
    ) -> Selection:
        """The runs that meet all conditions. `since` and `until` limit their start.

        Each is seconds since 1970, an aware `datetime`, or a text such as `2h` or `2026-01-31T09:00:00+02:00`.
        """
        return Selection(self._runs, self._wait, conditions(status, label, prefix, since, until))
