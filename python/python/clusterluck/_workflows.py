"""The runs of workflows, for callers that wait for their results."""

from collections.abc import Iterable, Iterator
from typing import Any, Generic, Literal, TypeVar, overload

from clusterluck import _native, _operating, _runs, _values
from clusterluck._durable import _Items, run
from clusterluck._keys import Kind
from clusterluck._operating import Conditions, Resumed, Tally, Time, Undone, since_1970
from clusterluck._peer import TIMEOUT, Base
from clusterluck._reading import Reader
from clusterluck._runs import JournalEntry, ListedRun, Overlap, Progress, RunStatus, RunSummary

T = TypeVar("T")
V = TypeVar("V")


class Run(Generic[T]):
    """The run of one key, which need not exist yet.

    Its methods raise `CallFailed`. That is a `NoSuchRun` unless the run was started, and a signal or command gets
    `RunEnded` after its end. Requests are retried until their `timeout`, and take effect at most once.
    """

    def __init__(self, caller: Base, kind: str, key: str, of: Any) -> None:
        self._caller, self._kind, self._key, self._of = caller, kind, key, of

    @property
    def _runs(self) -> _native.Runs:
        return _native.Runs(self._caller._native, self._kind)

    def start(self, input: object = None, *, timeout: float = TIMEOUT) -> bool:
        """Starts the run, and returns when that is committed.

        A key starts once, so this is safe to repeat: it then returns `False`, or raises `InputDiffers` or `RunExpired`.
        """
        return run(self._runs.start(self._key, _values.dump(input), timeout)) == "true"

    def result(self, *, timeout: float | None = None) -> T:
        """Waits for the run's end, through changes of leader.

        Raises `RunFailed` if it has no result. `CallTimeout`, after `timeout` or a minute without a leader, does not
        stop the run.
        """
        result: T = _values.answer(run(self._runs.result(self._key, None, timeout)), self._of)
        return result

    def execute(self, input: object = None, *, timeout: float | None = None) -> T:
        """`start` and `result` in one request."""
        result: T = _values.answer(run(self._runs.result(self._key, _values.dump(input), timeout)), self._of)
        return result

    def signal(
        self, name: str, value: object = None, *, idempotency_key: str | None = None, timeout: float = TIMEOUT
    ) -> None:
        """Sends a signal, and returns when it is in the journal. Raises `Backlog` while 512 KiB of signals are unread.

        All signals with one `idempotency_key` count once together. A rejection is remembered too.
        """
        run(self._runs.signal(self._key, (name, _values.dump(value)), (idempotency_key, timeout)))

    def cancel(self, *, timeout: float = TIMEOUT) -> bool:
        """Fails the operations that the run waits for, so that it can compensate. `False` if that was done before.

        A step that was running may have taken effect.
        """
        return run(self._runs.cancel(self._key, timeout)) == "true"

    def terminate(self, *, timeout: float = TIMEOUT) -> None:
        """Ends the run at once. It does not compensate."""
        run(self._runs.terminate(self._key, timeout))

    def retry(self, *, timeout: float = TIMEOUT) -> bool:
        """Resumes a paused run, replays a waiting one, and retries failing operations now. Otherwise `False`."""
        return run(self._runs.retry(self._key, timeout)) == "true"

    def discard_set_aside(self, *, timeout: float = TIMEOUT) -> bool:
        """Deletes the starts and signals that were set aside for this key. `False` if it has none."""
        return run(self._runs.discard_set_aside(self._key, timeout)) == "true"

    def accept(self, *, timeout: float = TIMEOUT) -> bool:
        """Resumes a run that has diverged, or could not undo its work. Otherwise `False`."""
        return run(self._runs.accept(self._key, timeout)) == "true"

    def resume(
        self,
        *,
        undoes: Undone = (),
        keep: Iterable[str] = (),
        keep_all: bool = False,
        repeat: Iterable[str] = (),
        dry_run: bool = False,
        timeout: float = TIMEOUT,
    ) -> Resumed:
        """Lets a run that has failed, or was cancelled or terminated, go on from there. It also ends a pause.

        If other effects have followed the failure, it raises until `undoes` or `keep` names each of them.
        A signal that may answer undone work needs `keep`, or `repeat` to wait for a new one.
        """
        choices = _operating.choices(None, undoes, keep, keep_all, repeat, dry_run)
        return _operating.resumed(run(self._runs.resume(self._key, choices, timeout)))

    def rewind(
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
        return _operating.resumed(run(self._runs.resume(self._key, choices, timeout)))

    def delete(self, *, timeout: float = TIMEOUT) -> bool:
        """Deletes the run, and moments later its children. `False` if there was none.

        One that has not ended is terminated first. Its key can then be started again.
        """
        return run(self._runs.delete(self._key, timeout)) == "true"

    def pause(self, *, timeout: float = TIMEOUT) -> bool:
        """Has a schedule start no runs until it is resumed. `False` if it was paused already."""
        return run(self._runs.pause(self._key, timeout)) == "true"

    def run_now(self, *, timeout: float = TIMEOUT) -> bool:
        """Makes a schedule due now. `False` if its policy for overlap has skipped the run."""
        return run(self._runs.run_now(self._key, timeout)) == "true"

    def set_overlap(self, policy: Overlap, *, timeout: float = TIMEOUT) -> bool:
        """Changes what a schedule does while an earlier run has not ended. `False` if it had that policy."""
        return run(self._runs.set_overlap(self._key, policy, timeout)) == "true"

    def describe(self) -> RunSummary:
        """Its status, and what it waits for. It has a fixed timeout of 5 s."""
        return _runs.summary(run(self._runs.describe(self._key)))

    def journal(
        self, *, reverse: bool = False, after: str | None = None, timeout: float = TIMEOUT
    ) -> Reader[JournalEntry]:
        """Its input, its signals and its finished operations, in order. It is empty if there is no such run."""
        cursor = self._runs.journal(self._key, (reverse, after, timeout))
        return Reader(_Items(self._caller, cursor, str), _runs.entry, after)

    @overload
    def follow(self, of: type[V], *, start: int = 0, after: str | None = None) -> Reader[Progress[V]]: ...
    @overload
    def follow(self, of: Any = Any, *, start: int = 0, after: str | None = None) -> Reader[Progress[Any]]: ...
    def follow(self, of: Any = Any, *, start: int = 0, after: str | None = None) -> Reader[Progress[Any]]:
        """What its steps emit, as the type `of`, from the number `start` on. It raises as `Durable.follow` does.

        It waits for new items, also before the run's start and after its end. `progress` ends with the run.
        """
        cursor = self._runs.follow(self._key, start, after)
        return Reader(_Items(self._caller, cursor, str), _runs.progress(of), after)

    @overload
    def progress(self, of: type[V], *, start: int = 0, after: str | None = None) -> Reader[Progress[V]]: ...
    @overload
    def progress(self, of: Any = Any, *, start: int = 0, after: str | None = None) -> Reader[Progress[Any]]: ...
    def progress(self, of: Any = Any, *, start: int = 0, after: str | None = None) -> Reader[Progress[Any]]:
        """Like `follow`, but it ends with the run. Iterating raises `NoSuchRun` unless the run was started."""
        cursor = self._runs.progress(self._key, start, after)
        return Reader(_Items(self._caller, cursor, str), _runs.progress(of), after)


class Selection:
    """The runs that match a filter. They are read in pages, and each is changed only if it still matches.

    After `CallFailed` or an interruption, the same change with the same filter continues, and changes each run once.
    When it has finished, it is a new command, unless it has a `command_id`.

    Without any condition, runs are not cancelled, terminated or deleted.
    """

    def __init__(self, caller: Base, kind: str, conditions: Conditions, command_id: str | None = None) -> None:
        self._caller, self._kind, self._conditions = caller, kind, conditions
        self._id = command_id

    def command_id(self, name: str) -> "Selection":
        """The same runs, for a command with this id. It skips those that the same change has changed under that id."""
        return Selection(self._caller, self._kind, self._conditions, name)

    @property
    def _runs(self) -> _native.Runs:
        return _native.Runs(self._caller._native, self._kind)

    def keys(self) -> Iterator[str]:
        """Their keys."""
        return _Items(self._caller, self._runs.keys(self._conditions), _values.load)

    def count(self) -> int:
        """How many there are. It reads all their keys."""
        return int(run(self._runs.count(self._conditions)))

    def cancel(self) -> Tally:
        """As `Run.cancel`."""
        return _operating.tally(run(self._runs.change_all(self._conditions, "Cancel", self._id)))

    def terminate(self) -> Tally:
        """As `Run.terminate`."""
        return _operating.tally(run(self._runs.change_all(self._conditions, "Terminate", self._id)))

    def accept(self) -> Tally:
        """As `Run.accept`. A run whose input has an unknown field stays paused."""
        return _operating.tally(run(self._runs.change_all(self._conditions, "Accept", self._id)))

    def delete(self) -> Tally:
        """As `Run.delete`."""
        return _operating.tally(run(self._runs.change_all(self._conditions, "Delete", self._id)))

    def resume(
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
        return _operating.tally(run(self._runs.resume_all(self._conditions, choices, self._id)))

    def rewind(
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
        return _operating.tally(run(self._runs.resume_all(self._conditions, choices, self._id)))


class Workflows(Kind[Run[T]]):
    """A kind of workflows that Rust nodes execute. `orders["17"]` is the run of a key."""

    def __init__(self, caller: Base, kind: str, of: Any) -> None:
        super().__init__(lambda key: Run(caller, kind, key, of))
        self._caller, self._kind = caller, kind

    @property
    def _runs(self) -> _native.Runs:
        return _native.Runs(self._caller._native, self._kind)

    def list(
        self, status: RunStatus, *, reverse: bool = False, after: str | None = None, timeout: float = TIMEOUT
    ) -> Reader[ListedRun]:
        """The runs with a status, the oldest first. They are read in pages, and `timeout` applies to each."""
        cursor = self._runs.list(status, (reverse, after, timeout))
        return Reader(_Items(self._caller, cursor, str), ListedRun, after)

    def labelled(
        self, label: str, *, reverse: bool = False, after: str | None = None, timeout: float = TIMEOUT
    ) -> Reader[ListedRun]:
        """The runs whose function has set that label, by the time at which it did."""
        cursor = self._runs.labelled(label, (reverse, after, timeout))
        return Reader(_Items(self._caller, cursor, str), ListedRun, after)

    def matching(
        self,
        *,
        status: RunStatus | Literal["open"] | None = None,
        label: str | None = None,
        prefix: str = "",
        since: Time | None = None,
        until: Time | None = None,
    ) -> Selection:
        """The runs that meet all conditions. The status `open` is any that has not ended.

        `since` and `until` limit their start.
        Each is seconds since 1970, an aware `datetime`, or a text such as `2h` or `2026-01-31T09:00:00+02:00`.
        """
        return Selection(self._caller, self._kind, (status, label, prefix, since_1970(since), since_1970(until)))
