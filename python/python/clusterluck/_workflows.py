"""The runs of workflows, for callers that wait for their results."""

from collections.abc import Iterable, Iterator
from typing import Any, Generic, Literal, TypeVar, overload

from clusterluck import _blocking, _native
from clusterluck._keys import Kind
from clusterluck._operating import Conditions, Resumed, Tally, Time, Undone
from clusterluck._peer import TIMEOUT, Base
from clusterluck._reading import Reader
from clusterluck._runs import JournalEntry, ListedRun, Overlap, Progress, RunStatus, RunSummary
from clusterluck._workflow_requests import CurrentRuns, RunRequests, SelectionRequests, WorkflowRequests, conditions

T = TypeVar("T")
V = TypeVar("V")


class Run(Generic[T]):
    """The run of one key, which need not exist yet.

    Its methods raise `CallFailed`. That is a `NoSuchRun` unless the run was started, and a signal or command gets
    `RunEnded` after its end. Requests are retried until their `timeout`, and take effect at most once.
    """

    def __init__(self, caller: Base, kind: str, key: str, of: Any) -> None:
        self._caller = caller
        self._requests: RunRequests[T] = RunRequests(_runs_of(caller, kind), key, of)

    def start(self, input: object = None, *, timeout: float = TIMEOUT) -> bool:
        """Starts the run, and returns when that is committed.

        A key starts once, so this is safe to repeat: it then returns `False`, or raises `InputDiffers` or `RunExpired`.
        """
        return _blocking.result(self._requests.start(input, timeout))

    def result(self, *, timeout: float | None = None) -> T:
        """Waits for the run's end, through changes of leader.

        Raises `RunFailed` if it has no result. `CallTimeout`, after `timeout` or a minute without a leader, does not
        stop the run.
        """
        return _blocking.result(self._requests.result(timeout))

    def execute(self, input: object = None, *, timeout: float | None = None) -> T:
        """`start` and `result` in one request."""
        return _blocking.result(self._requests.execute(input, timeout))

    def signal(
        self, name: str, value: object = None, *, idempotency_key: str | None = None, timeout: float = TIMEOUT
    ) -> None:
        """Sends a signal, and returns when it is in the journal. Raises `Backlog` while 512 KiB of signals are unread.

        All signals with one `idempotency_key` count once together. A rejection is remembered too.
        """
        _blocking.result(self._requests.signal(name, value, idempotency_key, timeout))

    def cancel(self, *, timeout: float = TIMEOUT) -> bool:
        """Fails the operations that the run waits for, so that it can compensate. `False` if that was done before.

        A step that was running may have taken effect.
        """
        return _blocking.result(self._requests.cancel(timeout))

    def terminate(self, *, timeout: float = TIMEOUT) -> None:
        """Ends the run at once. It does not compensate."""
        _blocking.result(self._requests.terminate(timeout))

    def retry(self, *, timeout: float = TIMEOUT) -> bool:
        """Resumes a paused run, replays a waiting one, and retries failing operations now. Otherwise `False`."""
        return _blocking.result(self._requests.retry(timeout))

    def discard_set_aside(self, *, timeout: float = TIMEOUT) -> bool:
        """Deletes the starts and signals that were set aside for this key. `False` if it has none."""
        return _blocking.result(self._requests.discard_set_aside(timeout))

    def accept(self, *, timeout: float = TIMEOUT) -> bool:
        """Resumes a run that has diverged, or could not undo its work. Otherwise `False`."""
        return _blocking.result(self._requests.accept(timeout))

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
        return _blocking.result(self._requests.resume(None, undoes, keep, keep_all, repeat, dry_run, timeout))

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
        return _blocking.result(self._requests.resume(to, undoes, keep, keep_all, repeat, dry_run, timeout))

    def delete(self, *, timeout: float = TIMEOUT) -> bool:
        """Deletes the run, and moments later its children. `False` if there was none.

        One that has not ended is terminated first. Its key can then be started again.
        """
        return _blocking.result(self._requests.delete(timeout))

    def pause(self, *, timeout: float = TIMEOUT) -> bool:
        """Has a schedule start no runs until it is resumed. `False` if it was paused already."""
        return _blocking.result(self._requests.pause(timeout))

    def run_now(self, *, timeout: float = TIMEOUT) -> bool:
        """Makes a schedule due now. `False` if its policy for overlap has skipped the run."""
        return _blocking.result(self._requests.run_now(timeout))

    def set_overlap(self, policy: Overlap, *, timeout: float = TIMEOUT) -> bool:
        """Changes what a schedule does while an earlier run has not ended. `False` if it had that policy."""
        return _blocking.result(self._requests.set_overlap(policy, timeout))

    def describe(self) -> RunSummary:
        """Its status, and what it waits for. It has a fixed timeout of 5 s."""
        return _blocking.result(self._requests.describe())

    def journal(
        self, *, reverse: bool = False, after: str | None = None, timeout: float = TIMEOUT
    ) -> Reader[JournalEntry]:
        """Its input, its signals and its finished operations, in order. It is empty if there is no such run."""
        return _blocking.reader(self._caller, self._requests.journal(reverse, after, timeout))

    @overload
    def follow(self, of: type[V], *, start: int = 0, after: str | None = None) -> Reader[Progress[V]]: ...
    @overload
    def follow(self, of: Any = Any, *, start: int = 0, after: str | None = None) -> Reader[Progress[Any]]: ...
    def follow(self, of: Any = Any, *, start: int = 0, after: str | None = None) -> Reader[Progress[Any]]:
        """What its steps emit, as the type `of`, from the number `start` on. It raises as `Durable.follow` does.

        It waits for new items, also before the run's start and after its end. `progress` ends with the run.
        """
        return _blocking.reader(self._caller, self._requests.follow(of, start, after))

    @overload
    def progress(self, of: type[V], *, start: int = 0, after: str | None = None) -> Reader[Progress[V]]: ...
    @overload
    def progress(self, of: Any = Any, *, start: int = 0, after: str | None = None) -> Reader[Progress[Any]]: ...
    def progress(self, of: Any = Any, *, start: int = 0, after: str | None = None) -> Reader[Progress[Any]]:
        """Like `follow`, but it ends with the run. Iterating raises `NoSuchRun` unless the run was started."""
        return _blocking.reader(self._caller, self._requests.progress(of, start, after))


class Selection:
    """The runs that match a filter. They are read in pages, and each is changed only if it still matches.

    After `CallFailed` or an interruption, the same change with the same filter continues, and changes each run once.
    When it has finished, it is a new command, unless it has a `command_id`.

    Without any condition, runs are not cancelled, terminated or deleted.
    """

    def __init__(self, caller: Base, kind: str, conditions: Conditions, command_id: str | None = None) -> None:
        self._caller = caller
        self._kind = kind
        self._requests = SelectionRequests(_runs_of(caller, kind), conditions, command_id)

    def command_id(self, name: str) -> "Selection":
        """The same runs, for a command with this id. It skips those that the same change has changed under that id."""
        return Selection(self._caller, self._kind, self._requests.conditions, name)

    def keys(self) -> Iterator[str]:
        """Their keys."""
        return _blocking.iterator(self._caller, self._requests.keys())

    def count(self) -> int:
        """How many there are. It reads all their keys."""
        return _blocking.result(self._requests.count())

    def cancel(self) -> Tally:
        """As `Run.cancel`."""
        return _blocking.result(self._requests.change("Cancel"))

    def terminate(self) -> Tally:
        """As `Run.terminate`."""
        return _blocking.result(self._requests.change("Terminate"))

    def accept(self) -> Tally:
        """As `Run.accept`. A run whose input has an unknown field stays paused."""
        return _blocking.result(self._requests.change("Accept"))

    def delete(self) -> Tally:
        """As `Run.delete`."""
        return _blocking.result(self._requests.change("Delete"))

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
        return _blocking.result(self._requests.resume(None, undoes, keep, keep_all, repeat, dry_run))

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
        return _blocking.result(self._requests.resume(to, undoes, keep, keep_all, repeat, dry_run))


class Workflows(Kind[Run[T]]):
    """A kind of workflows that Rust nodes execute. `orders["17"]` is the run of a key."""

    def __init__(self, caller: Base, kind: str, of: Any) -> None:
        super().__init__(lambda key: Run(caller, kind, key, of))
        self._caller = caller
        self._kind = kind
        self._requests = WorkflowRequests(_runs_of(caller, kind))

    def list(
        self, status: RunStatus, *, reverse: bool = False, after: str | None = None, timeout: float = TIMEOUT
    ) -> Reader[ListedRun]:
        """The runs with a status, the oldest first. They are read in pages, and `timeout` applies to each."""
        return _blocking.reader(self._caller, self._requests.list(status, reverse, after, timeout))

    def labelled(
        self, label: str, *, reverse: bool = False, after: str | None = None, timeout: float = TIMEOUT
    ) -> Reader[ListedRun]:
        """The runs whose function has set that label, by the time at which it did."""
        return _blocking.reader(self._caller, self._requests.labelled(label, reverse, after, timeout))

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
        return Selection(self._caller, self._kind, conditions(status, label, prefix, since, until))


def _runs_of(caller: Base, kind: str) -> CurrentRuns:
    return lambda: _native.Runs(caller._native, kind)
