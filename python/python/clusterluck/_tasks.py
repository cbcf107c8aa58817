"""The function of a task, its arguments and its failures."""

import asyncio
import contextvars
import inspect
import subprocess
import threading
import traceback
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Literal, TypeVar, get_type_hints

from clusterluck import _context, _native, _offspring, _values
from clusterluck._coroutines import Coroutines
from clusterluck._executor import Reserved
from clusterluck._logging import log

if TYPE_CHECKING:
    from clusterluck._client import Client

T = TypeVar("T")

RETRY_AFTER_MAX = 365 * 86_400
"""In seconds. A longer delay is probably a time since 1970."""


class Failure(Exception):
    """Fails an attempt with this text. It is retried by the step's policy, as after any other exception.

    With `retry_after`, it is retried after that many seconds, and the attempt does not count towards pausing the run.
    """

    def __init__(self, message: str, *, retry_after: float | None = None) -> None:
        if retry_after is not None and not 0 <= retry_after <= RETRY_AFTER_MAX:
            raise ValueError(f"`retry_after` is {retry_after}: give a delay in seconds, of at most a year")
        super().__init__(message)
        self._retry_after = retry_after
        self._sort: Literal["transient", "permanent", "refused"] = "transient"

    @classmethod
    def permanent(cls, message: str) -> "Failure":
        """A failure that is not retried. The workflow gets it at once."""
        failure = cls(message)
        failure._sort = "permanent"
        return failure

    @classmethod
    def refused(cls, message: str) -> "Failure":
        """A permanent failure that has certainly had no effect. A resumed run uses a new idempotency key."""
        failure = cls(message)
        failure._sort = "refused"
        return failure


class Stopped(BaseException):
    """The attempt has timed out, its run has given it up, or its worker is interrupted.

    Like `asyncio.CancelledError`, it passes through `except Exception` in the task's function, its coroutines,
    `asyncio.to_thread` and `concurrent.futures`. In any other thread it is also an `Exception`, so that a pool such as
    `multiprocessing.pool.ThreadPool` passes it to the function.
    """


class StoppedInThread(Stopped, Exception):
    """Most pools catch only an `Exception`. Anything else ends their thread, and they wait for its result for ever."""


class Task:
    """One attempt of a task. Any thread may use it."""

    def __init__(self, attempt: _native.Attempt, client: "Client | None" = None) -> None:
        self._attempt = attempt
        self._client = client
        self._thread = threading.current_thread()
        self._offspring = _offspring.Offspring(lambda: attempt.stop_reason() is not None)
        self.idempotency_key = attempt.idempotency_key
        """The same for all attempts of this task, on any worker."""
        self.attempt = attempt.number
        """Its number, from 1. An attempt that was lost with its worker does not count."""
        self.run = attempt.run
        """The run that waits for it, as `kind/key`."""
        self.operation = attempt.operation
        """The name of its operation in that run."""
        self.tenant = attempt.tenant
        """Its tenant, or the empty string."""
        self.timeout = attempt.timeout
        """How many seconds it may take."""

    @property
    def client(self) -> "Client":
        """The client of its worker, through which it calls the app's servers."""
        if self._client is None:
            raise RuntimeError("the task has no worker")
        return self._client

    def checkpoint(self, type_: type[T]) -> T | None:
        """The last value of progress that the run has stored from an earlier attempt, which may have got further.

        Raises a `Failure` if it has another type.
        """
        try:
            text = self._attempt.checkpoint()
            value: T | None = None if text is None else _values.load(text, type_)
        except ValueError as error:
            raise Failure(f"its checkpoint does not fit the worker's function: {error}") from None
        return value

    def spawn(self, arguments: Any, **options: Any) -> subprocess.Popen[Any]:
        """Like `subprocess.Popen`. The process and its children are killed when the attempt must stop or has returned.

        Raises `Stopped` as `check` does.
        """
        self.check()
        return self._offspring.spawn(arguments, options)

    def check(self) -> None:
        """Raises `Stopped` if the attempt must stop. Call it often, because nothing else can end a thread."""
        if (reason := self._attempt.stop_reason()) is not None:
            is_passed_on = threading.current_thread() is self._thread or _passes_on_any_exception()
            raise Stopped(reason) if is_passed_on else StoppedInThread(reason)

    def emit(self, value: object) -> None:
        """Appends a value to the run's progress. It blocks only while 1,024 values wait to be stored.

        Raises `Stopped` as `check` does, and a permanent `Failure` if the value has no JSON form or is over 256 KiB.
        """
        self.check()
        try:
            reason = self._attempt.emit(_values.dump(value))
        except (TypeError, ValueError) as error:
            reason = str(error)
        if reason is not None:
            self.check()
            raise Failure.permanent(f"its progress cannot be recorded: {reason}")

    async def emit_async(self, value: object) -> None:
        """Like `emit`, without blocking the event loop."""
        emit = Reserved(contextvars.copy_context().run, self.emit, value)
        await asyncio.get_running_loop().run_in_executor(None, emit)


class Function:
    """The code of one kind of tasks. Raises `TypeError` for a signature that no task could fit."""

    def __init__(self, name: str, function: Callable[..., Any]) -> None:
        parameters = list(inspect.signature(function).parameters.values())
        hints = get_type_hints(function)
        types = [hints.get(parameter.name, Any) for parameter in parameters]
        is_positional = all(each.kind in (each.POSITIONAL_ONLY, each.POSITIONAL_OR_KEYWORD) for each in parameters)
        if not is_positional or not types or types[0] is Task or types[1:] not in ([], [Task], [Any]):
            raise TypeError(f"the function of `{name}` must take its input, and then optionally a `Task`")
        if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
            raise TypeError(f"the function of `{name}` is a generator: report progress with `Task.emit`")
        self._function = function
        self._takes_task = len(types) == 2
        self._input = types[0]
        self._result = hints.get("return", Any)
        _values.check(self._input, f"the input of `{name}`")
        _values.check(self._result, f"the result of `{name}`")

    def execute(
        self, attempt: _native.Attempt, work: _native.Work, coroutines: Coroutines, client: "Client | None" = None
    ) -> None:
        """Runs an attempt in this thread, and reports its outcome."""
        assert work.text is not None
        _context.work.set(work)  # its calls continue the run's trace
        task = Task(attempt, client)
        try:
            task.check()
            self._succeed(attempt, self._call(self._read(work.text), task, coroutines))
        except BaseException as error:
            errors = _ungrouped(error)
            if any(isinstance(each, Failure) for each in errors):
                failure = _combined(errors)
                attempt.fail(str(failure), failure._sort, failure._retry_after)
                has_others = not all(isinstance(each, Failure) for each in errors)
                log.warning(
                    "the task `%s` of %s has failed: %s", task.operation, task.run, str(failure), exc_info=has_others
                )
            elif (stop_reason := attempt.stop_reason()) is not None:
                attempt.fail(stop_reason, "transient", None)
            else:
                attempt.fail(str(_combined(errors)), "transient", None)
                log.exception("the task `%s` of %s has raised an exception", task.operation, task.run)

    def _call(self, value: Any, task: Task, coroutines: Coroutines) -> object:
        """After a failure it also waits for the attempt's threads, because a retry would run beside them."""
        offspring = task._offspring
        _offspring.current.set(offspring)
        try:
            result = self._function(value, task) if self._takes_task else self._function(value)
            if inspect.iscoroutine(result):
                result = coroutines.run(result, lambda: task._attempt.stop_reason() is not None)
        except BaseException:
            offspring.end_processes()
            offspring.wait_for_threads()
            raise
        offspring.end_processes()
        return result

    def _read(self, text: str) -> Any:
        try:
            with _values.strictly():
                return _values.load(text, self._input)
        except ValueError as error:
            # It is retried, because a deploy of the workers may fix it.
            raise Failure(f"its input does not fit the worker's function: {error}") from None

    def _succeed(self, attempt: _native.Attempt, result: object) -> None:
        try:
            attempt.succeed(_values.dump_as(result, self._result, is_sent=True))
        except (TypeError, ValueError, RecursionError) as error:
            raise Failure.permanent(f"its result cannot be recorded: {error}") from None


def _passes_on_any_exception() -> bool:
    """Whether this thread is the worker's event loop, or belongs to an executor of `concurrent.futures`."""
    modules = {frame.f_globals.get("__name__") for frame, _ in traceback.walk_stack(inspect.currentframe())}
    return not modules.isdisjoint([Coroutines.__module__, "concurrent.futures.thread"])


def _ungrouped(error: BaseException) -> list[BaseException]:
    """The exceptions in a group at any depth, or else itself. Python 3.10 has that class only from a package."""
    if not any(kind.__name__ == "BaseExceptionGroup" for kind in type(error).__mro__):
        return [error]
    group: Any = error
    return [each for inner in group.exceptions for each in _ungrouped(inner)]


def _combined(errors: list[BaseException]) -> Failure:
    """The one failure of an attempt. Permanent causes come first in its text, which may be cut."""
    failures = [
        each if isinstance(each, Failure) else Failure(f"{type(each).__name__}: {_text(each)}") for each in errors
    ]
    failures.sort(key=lambda each: each._sort == "transient")
    text = "; ".join(dict.fromkeys(map(_text, failures)))
    sorts = {each._sort for each in failures}
    if sorts == {"refused"}:
        return Failure.refused(text)
    if sorts != {"transient"}:  # beside a refusal, any other error may have had an effect
        return Failure.permanent(text)
    delays = [each._retry_after for each in failures if each._retry_after is not None]
    return Failure(text, retry_after=max(delays, default=None))


def _text(error: BaseException) -> str:
    """A file's name may have lone surrogates, which are not UTF-8."""
    try:
        return str(error).encode(errors="backslashreplace").decode()
    except Exception:
        return "its message cannot be printed"
