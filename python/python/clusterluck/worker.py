"""A stateless worker, which runs the tasks of workflows that Rust nodes execute.

>>> worker = Worker.from_env(slots=4)
>>> @worker.task("words")
... def words(text: str) -> int:
...     return len(text.split())
>>> worker.run()  # doctest: +SKIP
"""

import contextlib
import functools
import os
import threading
from collections.abc import Callable, Iterable
from typing import Any, TypeVar

from clusterluck import _environment, _native, _signals
from clusterluck._client import Client
from clusterluck._coroutines import Coroutines
from clusterluck._errors import Error
from clusterluck._logging import log
from clusterluck._operating import TaskSummary, WorkerSummary
from clusterluck._peer import EXIT_WITHIN, TIMEOUT, Base, settings, texts
from clusterluck._tasks import Failure, Function, Stopped, Task

__all__ = ["Failure", "Stopped", "Task", "TaskSummary", "Unfinished", "Worker", "WorkerSummary"]

F = TypeVar("F", bound=Callable[..., Any])

SLOTS_MAX = 512


class Unfinished(Error):
    """A worker has stopped before all its tasks had ended. Other workers repeat them, which costs no retry."""

    @property
    def tasks(self) -> int:
        """How many."""
        return int(self.args[0])

    def __str__(self) -> str:
        return f"the worker has interrupted {self.tasks} of its tasks, which other workers repeat"


class Worker:
    """The functions of some kinds of tasks. It connects when it is started, so a module may create it at its import.

    It runs up to `slots` tasks of each kind at the same time. Operators see its `name`, by default the variable
    `HOSTNAME` or the host's name, with its process id. The other arguments are those of a `Client`.
    """

    _started: tuple[Client, _native.Worker] | None = None

    def __init__(
        self,
        seeds: str | Iterable[str],
        *,
        slots: int = 1,
        name: str | None = None,
        cookie_file: str | os.PathLike[str] | None = None,
        keys_file: str | os.PathLike[str] | None = None,
        tls: str | os.PathLike[str] | None = None,
        ring: str | None = None,
        within: float = TIMEOUT,
    ) -> None:
        if cookie_file is None and keys_file is None:
            _environment.warn_of_ignored_cookie("Worker")
        given = settings(cookie_file=cookie_file, keys_file=keys_file, tls=tls, ring=ring)
        self._configure(functools.partial(_native.Peer.connect, texts(seeds), given, within), slots, name)

    @classmethod
    def from_env(cls, *, slots: int = 1, name: str | None = None, within: float = TIMEOUT) -> "Worker":
        """Reads `CLUSTERLUCK_MEET` (by default 127.0.0.1:7022), `_COOKIE_FILE` or `_COOKIE`, `_TLS` and `_RING`."""
        worker = cls.__new__(cls)
        worker._configure(lambda: _native.Peer.connect_from(list(os.environ.items()), within), slots, name)
        return worker

    def task(self, name: str, *, slots: int | None = None) -> Callable[[F], F]:
        """Declares the function of a kind of tasks. It takes the input, and then optionally a `Task`.

        Its annotations convert the input and check the result. A plain function gets a thread for each attempt. All
        `async def` functions share the worker's event loop, and are cancelled when their attempt must stop.
        """
        if not isinstance(name, str):
            raise TypeError('give the name of the task: `@worker.task("name")`')

        def declare(function: F) -> F:
            if self._started is not None:
                raise Error(f"the worker has started: declare `{name}` before that")
            if name in self._functions:
                raise ValueError(f"the worker's task `{name}` has two functions")
            checked = Function(name, function)
            self._slots[name] = self._default_slots if slots is None else _checked_slots(slots)
            self._functions[name] = checked
            return function

        return declare

    def run(self) -> None:
        """Takes tasks until SIGTERM, SIGINT or SIGHUP, and then drains for as long as they take.

        A second signal interrupts them, and raises `Unfinished`. Call it in the main thread, in place of `start`.
        """
        with _signals.forwarded() as signals:
            self.start()
            self._stop(lambda worker: worker.drain_at(signals))

    def start(self) -> None:
        """Connects, and takes tasks in the background until `drain`.

        Raises `Error` if no node answers in time. From then on it outlasts any outage of the nodes.
        """
        if self._started is not None:
            raise Error("the worker has already started")
        if not self._functions:
            raise ValueError("the worker has no tasks")
        client = Client.__new__(Client)
        Base.__init__(client, self._connect(), self._connect)
        try:
            worker = _native.Worker(client._native, list(self._slots.items()), self._name)
        except BaseException:
            client.close()
            raise
        self._started = client, worker
        _start_thread("log", _forward_log, client._native)
        _start_thread("worker", self._dispatch, worker, client)

    def drain(self, within: float | None = None) -> None:
        """Takes no further tasks, waits for the running ones, and disconnects. A stopped worker ignores it.

        After `within` seconds it asks them to stop, waits up to three more, and raises `Unfinished`.
        """
        if within is not None:
            _signals.check_grace(within)
        self._stop(lambda worker: worker.drain(within))

    @property
    def client(self) -> Client:
        """Its client, through which tasks can call servers."""
        if self._started is None:
            raise Error("the worker is not running")
        return self._started[0]

    def _configure(self, connect: Callable[[], _native.Peer], slots: int, name: str | None) -> None:
        self._connect = connect
        self._default_slots = _checked_slots(slots)
        self._name = name
        self._functions: dict[str, Function] = {}
        self._slots: dict[str, int] = {}

    def _stop(self, drain: Callable[[_native.Worker], int]) -> None:
        if self._started is None:
            return
        client, worker = self._started
        try:
            interrupted = drain(worker)
        finally:
            self._started = None
            client.close(EXIT_WITHIN)
        if interrupted:
            raise Unfinished(interrupted)

    def _dispatch(self, worker: _native.Worker, client: Client) -> None:
        """Gives each attempt a thread, until the client is closed. The slots limit their number."""
        with contextlib.closing(Coroutines()) as coroutines, contextlib.suppress(Error):
            while begun := worker.next():
                attempt, work = begun
                try:
                    _start_thread("task", self._functions[work.name].execute, attempt, work, coroutines, client)
                except RuntimeError as error:
                    attempt.fail(f"its worker cannot start a thread: {error}", "transient", None)


def _checked_slots(slots: int) -> int:
    if not isinstance(slots, int) or not 1 <= slots <= SLOTS_MAX:
        raise ValueError(f"`slots` is {slots!r}: expected 1 to {SLOTS_MAX}")
    return slots


def _start_thread(name: str, target: Callable[..., None], *arguments: object) -> None:
    """It is a daemon, so that an interrupted task that does not stop cannot keep the process alive."""
    threading.Thread(target=target, args=arguments, name=f"clusterluck-{name}", daemon=True).start()


def _forward_log(peer: _native.Peer) -> None:
    with contextlib.suppress(Error):  # the client is closed
        while found := peer.work():
            for line in found[0].take():
                log.log(line.server, "%s", line.text)
