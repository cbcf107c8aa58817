"""The runs of workflows for asyncio."""

from collections.abc import AsyncIterator, Iterable
from typing import Any, Generic, Literal, TypeVar, overload

from clusterluck import _native, _operating, _runs, _values
from clusterluck._aio_durable import Wait, _Items
from clusterluck._keys import Kind
from clusterluck._operating import Conditions, Resumed, Tally, Time, Undone, since_1970
from clusterluck._peer import TIMEOUT
from clusterluck._reading import AsyncReader
from clusterluck._runs import JournalEntry, ListedRun, Overlap, Progress, RunStatus, RunSummary

T = TypeVar("T")
V = TypeVar("V")


class Run(Generic[T]):
    """The run of one key. As `clusterluck.Run`. Cancelling a task that awaits it does not cancel the run."""

    def __init__(self, runs: _native.Runs, wait: Wait, key: str, of: Any) -> None:
        self._runs, self._wait, self._key, self._of = runs, wait, key, of

    async def start(self, input: object = None, *, timeout: float = TIMEOUT) -> bool:
        """Starts the run. It is safe to repeat: it then returns `False`, or raises `InputDiffers` or `RunExpired`."""
        return await self._wait(self._runs.start(self._key, _values.dump(input), timeout).begin) == "true"

    async def result(self, *, timeout: float | None = None) -> T:
        """Waits for the run's end. Raises `RunFailed` if it has no result."""
        result: T = _values.answer(await self._wait(self._runs.result(self._key, None, timeout).begin), self._of)
        return result

    async def execute(self, input: object = None, *, timeout: float | None = None) -> T:
        """`start` and `result` in one request."""
        job = self._runs.result(self._key, _values.dump(input), timeout)
        result: T = _values.answer(await self._wait(job.begin), self._of)
        return result

    async def signal(
        self, name: str, value: object = None, *, idempotency_key: str | None = None, timeout: float = TIMEOUT
    ) -> None:
        """Sends a signal, and returns when it is in the journal."""
        await self._wait(self._runs.signal(self._key, (name, _values.dump(value)), (idempotency_key, timeout)).begin)

    async def cancel(self, *, timeout: float = TIMEOUT) -> bool:
        """Fails the operations that the run waits for, so that it can compensate. `False` if that was done before."""
        return await self._wait(self._runs.cancel(self._key, timeout).begin) == "true"

    async def terminate(self, *, timeout: float = TIMEOUT) -> None:
        """Ends the run at once. It does not compensate."""
        await self._wait(self._runs.terminate(self._key, timeout).begin)

    async def retry(self, *, timeout: float = TIMEOUT) -> bool:
        """Resumes a paused run, replays a waiting one, and retries failing operations now. Otherwise `False`."""
        return await self._wait(self._runs.retry(self._key, timeout).begin) == "true"

    async def discard_set_aside(self, *, timeout: float = TIMEOUT) -> bool:
        """Deletes the starts and signals that were set aside for this key. `False` if it has none."""
        return await self._wait(self._runs.discard_set_aside(self._key, timeout).begin) == "true"

    async def accept(self, *, timeout: float = TIMEOUT) -> bool:
        """Resumes a run that has diverged, or could not undo its work. Otherwise `False`."""
        return await self._wait(self._runs.accept(self._key, timeout).begin) == "true"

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
        choices = _operating.choices(None, undoes, keep, keep_all, repeat, dry_run)
        return _operating.resumed(await self._wait(self._runs.resume(self._key, choices, timeout).begin))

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
        choices = _operating.choices(to, undoes, keep, keep_all, repeat, dry_run)
        return _operating.resumed(await self._wait(self._runs.resume(self._key, choices, timeout).begin))

    async def delete(self, *, timeout: float = TIMEOUT) -> bool:
        """Deletes the run, and moments later its children. `False` if there was none."""
        return await self._wait(self._runs.delete(self._key, timeout).begin) == "true"

    async def pause(self, *, timeout: float = TIMEOUT) -> bool:
        """Has a schedule start no runs until it is resumed. `False` if it was paused already."""
        return await self._wait(self._runs.pause(self._key, timeout).begin) == "true"

    async def run_now(self, *, timeout: float = TIMEOUT) -> bool:
        """Makes a schedule due now. `False` if its policy for overlap has skipped the run."""
        return await self._wait(self._runs.run_now(self._key, timeout).begin) == "true"

    async def set_overlap(self, policy: Overlap, *, timeout: float = TIMEOUT) -> bool:
        """Changes what a schedule does while an earlier run has not ended. `False` if it had that policy."""
        return await self._wait(self._runs.set_overlap(self._key, policy, timeout).begin) == "true"

    async def describe(self) -> RunSummary:
        """Its status, and what it waits for."""
        return _runs.summary(await self._wait(self._runs.describe(self._key).begin))

    def journal(
        self, *, reverse: bool = False, after: str | None = None, timeout: float = TIMEOUT
    ) -> AsyncReader[JournalEntry]:
        """Its input, its signals and its finished operations, in order."""
        cursor = self._runs.journal(self._key, (reverse, after, timeout))
        return AsyncReader(_Items(self._wait, cursor, str), _runs.entry, after)

    @overload
    def follow(self, of: type[V], *, start: int = 0, after: str | None = None) -> AsyncReader[Progress[V]]: ...
    @overload
    def follow(self, of: Any = Any, *, start: int = 0, after: str | None = None) -> AsyncReader[Progress[Any]]: ...
    def follow(self, of: Any = Any, *, start: int = 0, after: str | None = None) -> AsyncReader[Progress[Any]]:
        """What its steps emit. It waits for new items, also after the run's end."""
        cursor = self._runs.follow(self._key, start, after)
        return AsyncReader(_Items(self._wait, cursor, str), _runs.progress(of), after)

    @overload
    def progress(self, of: type[V], *, start: int = 0, after: str | None = None) -> AsyncReader[Progress[V]]: ...
    @overload
    def progress(self, of: Any = Any, *, start: int = 0, after: str | None = None) -> AsyncReader[Progress[Any]]: ...
    def progress(self, of: Any = Any, *, start: int = 0, after: str | None = None) -> AsyncReader[Progress[Any]]:
        """Like `follow`, but it ends with the run. Iterating raises `NoSuchRun` unless the run was started."""
        cursor = self._runs.progress(self._key, start, after)
        return AsyncReader(_Items(self._wait, cursor, str), _runs.progress(of), after)


class Selection:
    """The runs that match a filter. As `clusterluck.Selection`."""

    def __init__(self, runs: _native.Runs, wait: Wait, conditions: Conditions, command_id: str | None = None) -> None:
        self._runs, self._wait, self._conditions = runs, wait, conditions
        self._id = command_id

    def command_id(self, name: str) -> "Selection":
        """The same runs, for a command with this id. It skips those that the same change has changed under that id."""
        return Selection(self._runs, self._wait, self._conditions, name)

    def keys(self) -> AsyncIterator[str]:
        """Their keys."""
        return _Items(self._wait, self._runs.keys(self._conditions), _values.load)

    async def count(self) -> int:
        """How many there are. It reads all their keys."""
        return int(await self._wait(self._runs.count(self._conditions).begin))

    async def cancel(self) -> Tally:
        """As `Run.cancel`."""
        return _operating.tally(await self._wait(self._runs.change_all(self._conditions, "Cancel", self._id).begin))

    async def terminate(self) -> Tally:
        """As `Run.terminate`."""
        return _operating.tally(await self._wait(self._runs.change_all(self._conditions, "Terminate", self._id).begin))

    async def accept(self) -> Tally:
        """As `Run.accept`. A run whose input has an unknown field stays paused."""
        return _operating.tally(await self._wait(self._runs.change_all(self._conditions, "Accept", self._id).begin))

    async def delete(self) -> Tally:
        """As `Run.delete`."""
        return _operating.tally(await self._wait(self._runs.change_all(self._conditions, "Delete", self._id).begin))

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
        choices = _operating.choices(None, undoes, keep, keep_all, repeat, dry_run)
        return _operating.tally(await self._wait(self._runs.resume_all(self._conditions, choices, self._id).begin))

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
        choices = _operating.choices(to, undoes, keep, keep_all, repeat, dry_run)
        return _operating.tally(await self._wait(self._runs.resume_all(self._conditions, choices, self._id).begin))


class Workflows(Kind[Run[T]]):
    """A kind of workflows that Rust nodes execute. As `clusterluck.Workflows`."""

    def __init__(self, runs: _native.Runs, wait: Wait, of: Any) -> None:
        super().__init__(lambda key: Run(runs, wait, key, of))
        self._runs, self._wait = runs, wait

    def list(
        self, status: RunStatus, *, reverse: bool = False, after: str | None = None, timeout: float = TIMEOUT
    ) -> AsyncReader[ListedRun]:
        """The runs with a status, the oldest first."""
        cursor = self._runs.list(status, (reverse, after, timeout))
        return AsyncReader(_Items(self._wait, cursor, str), ListedRun, after)

    def labelled(
        self, label: str, *, reverse: bool = False, after: str | None = None, timeout: float = TIMEOUT
    ) -> AsyncReader[ListedRun]:
        """The runs whose function has set that label, by the time at which it did."""
        cursor = self._runs.labelled(label, (reverse, after, timeout))
        return AsyncReader(_Items(self._wait, cursor, str), ListedRun, after)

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
        return Selection(self._runs, self._wait, (status, label, prefix, since_1970(since), since_1970(until)))
