"""Polls real processes."""

import time
from collections.abc import Callable
from typing import TypeVar

T = TypeVar("T")

PATIENCE = 90
"""In seconds, for a busy machine."""


def until(probe: Callable[[], T | None]) -> T:
    """The first result that is true."""
    deadline = time.monotonic() + PATIENCE
    while not (found := probe()):
        assert time.monotonic() < deadline, "it has not happened in time"
        time.sleep(0.1)
    return found
