"""The signals that ask a process to stop."""

import contextlib
import signal
import threading
from collections.abc import Callable, Iterator

from clusterluck._errors import Error
from clusterluck._native import obey_signals

GRACE = 25.0
"""The seconds that `run` gives a node to shut down. Kubernetes kills a pod 30 s after SIGTERM."""
POLL = 0.05
"""The seconds between two checks for a signal. A blocking wait would miss a signal that a native thread receives."""


def check_grace(seconds: float) -> None:
    """Rejects a wrong grace period at the start, and not when the signal arrives."""
    if not 0 <= seconds <= threading.TIMEOUT_MAX:
        raise ValueError(f"`within` is {seconds}: give a finite number of seconds that is not negative")


@contextlib.contextmanager
def stop_signals() -> Iterator[Callable[[], bool]]:
    """Catches SIGTERM and SIGINT, and yields a function that returns whether one has arrived.

    Repeated signals do not interrupt the shutdown: a terminal and a wrapper process often both send one.
    The previous handlers are restored at the end.
    """
    if threading.current_thread() is not threading.main_thread():
        raise Error("only the main thread receives signals: call `run` there")
    received: list[int] = []
    previous = {
        number: signal.signal(number, lambda number, _frame: received.append(number))
        for number in (signal.SIGTERM, signal.SIGINT)
    }
    try:
        yield lambda: bool(received)
    finally:
        for number, handler in previous.items():
            # `None` stands for a handler that native code installed, which Python cannot restore.
            signal.signal(number, signal.SIG_DFL if handler is None else handler)
        obey_signals()  # in process 1, `SIG_DFL` discards the signal
