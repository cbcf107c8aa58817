"""The threads and processes that an attempt of a task starts. Cancelling its coroutine ends neither."""

import contextlib
import os
import signal
import subprocess
import threading
from collections.abc import Callable
from concurrent.futures import Future
from contextvars import ContextVar
from typing import Any

POLL = 0.05
"""The seconds between two checks whether a process has to be killed."""


class Offspring:
    """Those of one attempt."""

    def __init__(self, must_stop: Callable[[], bool]) -> None:
        self._must_stop = must_stop
        self._changed = threading.Condition()
        self._calls = 0
        self._watchers: list[threading.Thread] = []
        self._has_ended = threading.Event()

    def add_call(self, call: Future[Any]) -> None:
        """Counts a call on a thread until it has returned, or is cancelled before its start."""
        self._count(1)
        call.add_done_callback(lambda _: self._count(-1))

    def spawn(self, arguments: Any, options: dict[str, Any]) -> subprocess.Popen[Any]:
        # A terminal would stop a process of its own session that is in the background. A session is also a group.
        options = options | {"start_new_session": True}
        options.pop("process_group", None)
        with self._changed:
            if self._has_ended.is_set():
                raise RuntimeError("the task's attempt has ended")
            process: subprocess.Popen[Any] = subprocess.Popen(arguments, **options)
            watcher = threading.Thread(target=self._watch, args=[process], name="clusterluck-child", daemon=True)
            watcher.start()
            self._watchers = [*filter(threading.Thread.is_alive, self._watchers), watcher]
        return process

    def end_processes(self) -> None:
        """Kills them, and waits for their exits."""
        with self._changed:
            self._has_ended.set()
        for watcher in self._watchers:
            watcher.join()

    def wait_for_threads(self) -> None:
        with self._changed:
            self._changed.wait_for(lambda: self._calls == 0)

    def _count(self, change: int) -> None:
        with self._changed:
            self._calls += change
            self._changed.notify_all()

    def _watch(self, process: subprocess.Popen[Any]) -> None:
        try:
            while process.poll() is None and not self._must_stop() and not self._has_ended.wait(POLL):
                pass
        finally:
            with contextlib.suppress(ProcessLookupError, PermissionError):  # the group is empty
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()


current: ContextVar[Offspring | None] = ContextVar("offspring", default=None)
"""That of the attempt whose code runs."""
