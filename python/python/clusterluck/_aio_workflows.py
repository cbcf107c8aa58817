"""The runs of workflows for asyncio."""

from typing import Any, Generic, TypeVar, overload

from clusterluck import _native, _runs, _values
from clusterluck._aio_durable import Wait, _Items
from clusterluck._keys import Kind
from clusterluck._peer import TIMEOUT
from clusterluck._reading import AsyncReader
from clusterluck._runs import JournalEntry, ListedRun, Progress, RunStatus, RunSummary

T = TypeVar("T")
V = TypeVar("V")


class Run(Generic[T]):
    """The run of one key. As `clusterluck.Run`. Cancelling a task that awaits it does not cancel the run."""

    def __init__(self, runs: _native.Runs, wait: Wait, key: str, of: Any) -> None:
        self._runs, self._wait, self._key, self._of = runs, wait, key, of

    async def start(self, input: object = None, *, timeout: float = TIMEOUT) -> bool:
        """Starts the run. It is safe to repeat: it then returns `False`, or raises `InputDiffers`."""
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

    async def accept(self, *, timeout: float = TIMEOUT) -> bool:
        """Resumes a run that has diverged, or could not undo its work. Otherwise `False`."""
        return await self._wait(self._runs.accept(self._key, timeout).begin) == "true"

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
