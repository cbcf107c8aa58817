"""The signals that ask a process to stop."""

import contextlib
import os
import signal
import threading
from collections.abc import Callable, Iterator
from typing import Any

from clusterluck._errors import Error
from clusterluck._native import Signals, obey_signals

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


@contextlib.contextmanager
def forwarded() -> Iterator[Signals]:
    """Catches SIGTERM, SIGINT and SIGHUP for the extension, which learns of them without the GIL."""
    if threading.current_thread() is not threading.main_thread():
        raise Error("only the main thread receives signals: call `run` there")
    numbers: list[int] = [signal.SIGTERM, signal.SIGINT]
    if signal.getsignal(signal.SIGHUP) == signal.SIG_DFL:  # `nohup` ignores it
        numbers.append(signal.SIGHUP)
    signals = Signals(numbers)
    previous_fd = signal.set_wakeup_fd(signals.fileno(), warn_on_full_buffer=False)
    try:
        for number in numbers:
            _replaced[number] = signal.signal(number, lambda _number, _frame: None)
        yield signals
    finally:
        _stop_forwarding(previous_fd)


_replaced: dict[int, Any] = {}
"""The previous handlers, while signals are forwarded."""


class _Forking(threading.local):
    mask: set[int] | None = None


_forking = _Forking()


def _stop_forwarding(wakeup_fd: int) -> None:
    while _replaced:
        number, handler = _replaced.popitem()
        signal.signal(number, signal.SIG_DFL if handler is None else handler)
    signal.set_wakeup_fd(wakeup_fd)
    obey_signals()


def _block() -> None:
    """A child may get a signal before it has restored its handlers."""
    _forking.mask = signal.pthread_sigmask(signal.SIG_BLOCK, list(_replaced)) if _replaced else None


def _unblock() -> None:
    if _forking.mask is not None:
        signal.pthread_sigmask(signal.SIG_SETMASK, _forking.mask)


def _restore_in_child() -> None:
    """`multiprocessing` ends its children with SIGTERM. They would survive it, and their parent would drain."""
    if _replaced:
        _stop_forwarding(-1)
    _unblock()


os.register_at_fork(before=_block, after_in_parent=_unblock, after_in_child=_restore_in_child)
