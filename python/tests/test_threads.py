"""The pool of handler threads."""

import threading
from typing import cast

import pytest

from clusterluck._native import Peer
from clusterluck._threads import Threads


@pytest.mark.parametrize("size", [1, 0], ids=["handler", "timer"])
def test_a_thread_that_cannot_start_is_reported_and_tried_again(
    size: int, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    attempts: list[threading.Thread] = []

    def fail(thread: threading.Thread) -> None:
        attempts.append(thread)
        raise RuntimeError("can't start new thread")

    monkeypatch.setattr(threading.Thread, "start", fail)
    # Only a running thread uses the peer.
    threads = Threads(cast(Peer, None), size, print, print, print)
    for _ in range(3):
        threads.grow()
    assert [isinstance(thread, threading.Timer) for thread in attempts] == [size == 0] * 3
    assert (threads.count, threads.has_timer) == (0, False)
    assert [record.levelname for record in caplog.records] == ["WARNING"]
