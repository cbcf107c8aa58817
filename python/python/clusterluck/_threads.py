"""The threads in which a node runs its handlers."""

import math
import threading
import time
from collections.abc import Callable
from typing import TypeVar

from clusterluck import _context
from clusterluck._errors import CallFailed, Error
from clusterluck._logging import log
from clusterluck._native import Peer, Work

T = TypeVar("T")

ALL_THREADS_MAX = 1_024
"""The limit on all handler threads, including those that are blocked."""
BLOCKED_AFTER = 1.0
"""The seconds after which a running handler counts as blocked. One that waits for a call counts at once."""
SATURATED_DELAY = 0.1
"""A timer that is this late has waited for the GIL. Handlers then lack CPU time, and more threads would not help."""


class _Thread(threading.local):
    threads: "Threads | None" = None
    """The pool that this thread belongs to."""


this_thread = _Thread()


class Threads:
    """A pool that grows on demand. Python cannot stop a thread, so blocked handlers do not count towards `size`."""

    def __init__(
        self,
        peer: Peer,
        size: int,
        handle: Callable[[Work], None],
        forget: Callable[[int], object],
        on_close: Callable[[], None],
    ) -> None:
        self.peer, self.size, self.handle, self.forget = peer, size, handle, forget
        self.on_close = on_close
        """Each thread calls it when it finds the node closed."""
        self.count = self.waiting = self.blocked = 0
        self.began: dict[int, float] = {}
        """When each busy thread began its job. Infinite while it waits for a call."""
        self.has_timer = self.has_warned = False
        self.lock = threading.Lock()

    def grow(self) -> None:
        """Starts a thread. At the limit, it checks later whether handlers are blocked."""
        thread: threading.Thread
        with self.lock:
            if self.count == ALL_THREADS_MAX:
                return
            if self.count - self.waiting - self.blocked < self.size:
                self.count += 1
                thread = threading.Thread(target=self._run, name=f"clusterluck-{self.count}")
            elif self.has_timer:
                return
            else:
                self.has_timer = True
                thread = threading.Timer(BLOCKED_AFTER, self._replace_blocked, [time.monotonic() + BLOCKED_AFTER])
        thread.daemon = True
        try:
            thread.start()
        except RuntimeError as error:  # the system's limit is reached, or the program is ending
            with self.lock:
                if isinstance(thread, threading.Timer):
                    self.has_timer = False
                else:
                    self.count -= 1
                has_warned, self.has_warned = self.has_warned, True
            if not has_warned and threading.main_thread().is_alive():
                log.warning("cannot start a handler thread, so messages may wait: %s", str(error))
        else:
            self.has_warned = False

    def wait_for(self, call: Callable[..., str], *arguments: object) -> str:
        """Makes a handler's own call. Its server may be of this node, and then needs a thread as well."""
        work = _context.work.get()
        if work is not None and work.is_abandoned:
            raise CallFailed("this handler's turn has ended, and was rolled back", "no")
        return self.wait(call, *arguments)

    def wait(self, call: Callable[..., T], *arguments: object) -> T:
        """Runs a function that waits. Meanwhile this thread does not count towards `size`."""
        me = threading.get_ident()
        with self.lock:
            self.waiting += 1
        began, self.began[me] = self.began[me], math.inf
        try:
            if self.count >= self.size:
                self.grow()
            return call(*arguments)
        finally:
            self.began[me] = began
            with self.lock:
                self.waiting -= 1

    def _replace_blocked(self, due: float) -> None:
        with self.lock:
            now, began = time.monotonic(), self.began.copy()
            self.has_timer = False
            if now - due < SATURATED_DELAY:
                self.blocked = sum(now - at >= BLOCKED_AFTER for at in began.values())
            if len(began) < self.count:
                return
        self.grow()

    def _run(self) -> None:
        """Handles messages until the node is closed."""
        me = threading.get_ident()
        while True:
            try:
                found = self.peer.work()
            except Error:
                found = None
            if found is None:
                self.on_close()
                return
            turn, idle = found
            this_thread.threads, self.began[me] = self, time.monotonic()
            if idle == 0:
                self.grow()
            while works := turn.take():
                for work in works:
                    _context.work.set(work)
                    self.began[me] = time.monotonic()
                    self.handle(work)
            for number in self.peer.ended():
                self.forget(number)
            this_thread.threads = None
            _context.work.set(None)
            del self.began[me]
