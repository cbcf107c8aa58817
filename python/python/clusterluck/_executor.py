"""The default executor of our event loops, which `asyncio.to_thread` and the lookups of host names use.

asyncio's own has a few threads for the whole loop. Here each attempt and each handler has that many.
"""

import functools
import os
import socket
import threading
from collections import deque
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextvars import ContextVar
from typing import Any, TypeVar

from clusterluck import _offspring

T = TypeVar("T")

LANE_THREADS = min(32, (os.cpu_count() or 1) + 4)
"""As in asyncio's default executor."""
ALL_THREADS_MAX = 32_768
"""Both lanes of 512 slots fit. Threads are started on demand, and reused."""


class Reserved(functools.partial[T]):
    """A call of this package, which must not wait behind the blocking calls of the application."""


class Lane:
    """A queue of calls, of which `LANE_THREADS` run at once."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._waiting: deque[tuple[Future[Any], Callable[[], object]]] = deque()
        self._threads = 0

    def submit(self, function: Callable[[], T], start: Callable[[Callable[[], None]], object]) -> Future[T]:
        """`start` runs its argument on a thread."""
        call: Future[T] = Future()
        with self._lock:
            self._waiting.append((call, function))
            if self._threads == LANE_THREADS:
                return call
            self._threads += 1
        try:
            start(self._serve)
        except RuntimeError:  # no thread can start, and the pool keeps `_serve` for one that becomes idle
            if call.cancel():
                raise
        return call

    def _serve(self) -> None:
        while True:
            with self._lock:
                if not self._waiting:
                    self._threads -= 1
                    return
                call, function = self._waiting.popleft()
            if call.set_running_or_notify_cancel():
                try:
                    call.set_result(function())
                except BaseException as error:
                    call.set_exception(error)


class Lanes:
    """Those of one attempt or handler, with the asyncio tasks that it creates."""

    def __init__(self) -> None:
        self.blocking = Lane()
        self.reserved = Lane()


lanes: ContextVar[Lanes] = ContextVar("lanes")


class Executor(ThreadPoolExecutor):
    """It puts each call into a lane of its caller, and assigns it to its attempt."""

    def __init__(self) -> None:
        super().__init__(ALL_THREADS_MAX, thread_name_prefix="asyncio")
        self._of_loop = Lanes()

    def submit(self, function: Callable[..., T], /, *arguments: Any, **keywords: Any) -> Future[T]:
        own = lanes.get(self._of_loop)
        is_reserved = isinstance(function, Reserved) or function in (socket.getaddrinfo, socket.getnameinfo)
        lane = own.reserved if is_reserved else own.blocking
        call = lane.submit(functools.partial(function, *arguments, **keywords), super().submit)
        if (offspring := _offspring.current.get()) is not None:
            offspring.add_call(call)
        return call
