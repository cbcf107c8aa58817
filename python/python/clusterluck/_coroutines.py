"""Runs the handlers that are `async def`."""

import asyncio
import contextlib
import inspect
import threading
from collections.abc import Callable, Coroutine
from typing import Any

from clusterluck import _context, _executor
from clusterluck._errors import Error
from clusterluck._threads import this_thread

POLL = 0.1
"""The seconds between two checks whether a waiting handler has to be cancelled."""


class NodeClosed(BaseException):
    """A handler was cancelled because its node has closed. That is no failure of the handler."""


class Coroutines:
    """The one event loop of a node's handlers, so that they can share connections and locks.

    A handler's thread waits while its coroutine runs, which keeps its server at one message at a time.
    """

    def __init__(self) -> None:
        self.loop: asyncio.AbstractEventLoop | None = None
        """An `aio.Node` sets its own. Otherwise the first coroutine starts one, in a thread."""
        self._own_loop: asyncio.AbstractEventLoop | None = None
        self._is_closed = False
        self._lock = threading.Lock()

    def finish(self, returned: Any) -> Any:
        """The result of a handler that has returned a value or a coroutine. Call it in the handler's thread."""
        if not inspect.iscoroutine(returned):
            return returned
        assert this_thread.threads is not None
        work = _context.work.get()
        return this_thread.threads.wait(self.run, returned, lambda: work is not None and work.is_abandoned)

    def close(self) -> None:
        """Cancels the handlers that still wait, and ends the thread."""
        with self._lock:
            was_closed, self._is_closed = self._is_closed, True
            if self._own_loop is not None and not was_closed:
                self._own_loop.call_soon_threadsafe(self._own_loop.stop)

    def run(self, coroutine: Coroutine[Any, Any, Any], is_abandoned: Callable[[], bool]) -> Any:
        """Blocks until the coroutine has ended. It is cancelled once it is abandoned."""
        has_ended = threading.Event()
        tasks: list[asyncio.Task[Any]] = []

        def start() -> None:
            _executor.lanes.set(_executor.Lanes())
            tasks.append(asyncio.create_task(_without_exit(coroutine)))
            tasks[0].add_done_callback(lambda _: has_ended.set())

        with self._lock:
            if self._is_closed:
                coroutine.close()
                raise NodeClosed
            loop = self.loop = self.loop or self._start_loop()
            loop.call_soon_threadsafe(start)  # the task inherits this thread's context
        is_cancelled = False
        while not has_ended.wait(POLL):
            if loop.is_closed():
                raise NodeClosed if self._is_closed else Error("the handler's event loop was closed")
            is_unwanted = (self._is_closed and loop is not self._own_loop) or is_abandoned()
            if is_unwanted and not is_cancelled:
                is_cancelled = True
                loop.call_soon_threadsafe(lambda: tasks[0].cancel())
        if tasks[0].cancelled():
            raise NodeClosed if self._is_closed else Error("the handler was cancelled")
        return tasks[0].result()

    def _start_loop(self) -> asyncio.AbstractEventLoop:
        loop = asyncio.new_event_loop()
        loop.set_default_executor(_executor.Executor())
        threading.Thread(target=self._serve, args=[loop], name="clusterluck-asyncio", daemon=True).start()
        self._own_loop = loop
        return loop

    def _serve(self, loop: asyncio.AbstractEventLoop) -> None:
        """`asyncio.run` would start a thread at its end, which fails while the program exits."""
        while not self._is_closed:
            with contextlib.suppress(SystemExit, KeyboardInterrupt):  # of one task, which keeps it as its result
                loop.run_forever()
        with self._lock:  # `close` has asked the loop to stop, and no further handler starts
            loop.stop()
        loop.run_forever()
        if tasks := asyncio.all_tasks(loop):
            for task in tasks:
                task.cancel()
            loop.run_until_complete(asyncio.wait(tasks))
        loop.close()


async def _without_exit(coroutine: Coroutine[Any, Any, Any]) -> Any:
    """`sys.exit` in a handler fails its call, as in a thread. In a task it would end the application's loop."""
    try:
        return await coroutine
    except SystemExit as error:
        raise Error(f"the handler raised {error!r}") from error
