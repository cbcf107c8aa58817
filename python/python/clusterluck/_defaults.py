"""Finds the defaults that may be other ones next time. The rules are those of a durable server in Rust."""

import contextlib
import re
import time
from collections import Counter
from collections.abc import Callable
from datetime import date

REPETITIONS_MAX = 128
"""A choice among few values, such as the group of an experiment, often repeats itself."""
NEAR_DAYS = range(-1, 368)
"""From yesterday in another time zone to a year's subscription. A constant in this range only costs a write."""

_DAY = 86_400
_UNITS = (1, 10**3, 10**6, 10**9)
_TIMES = re.compile(r"(?<![\d.])(?:\d{4}-\d\d-\d\d|\d{10,19})(?!\d)")


class FirstStates:
    """Examines the first states of one kind."""

    def __init__(self) -> None:
        self._is_examined = False
        self._is_random = False

    def may_vary(self, text: str, key: str, again: Callable[[], str]) -> bool:
        """`text` is the first state of the key in JSON, and `again` makes another."""
        if adds_time(text, key):
            return True
        repetitions = 1 if self._is_examined and not self._is_random else REPETITIONS_MAX
        varies = any(text != again() for _ in range(repetitions))
        self._is_random |= varies
        self._is_examined = True
        return varies


def adds_time(text: str, given: str) -> bool:
    """Whether JSON has a time that `given` lacks, and that may come from the clock: the present, or a deadline."""
    today = int(time.time()) // _DAY
    added = Counter(_TIMES.findall(text)) - Counter(_TIMES.findall(given))
    return any(day - today in NEAR_DAYS for each in added for day in _days(each))


def _days(spelled: str) -> list[int]:
    """The days since 1970 that a date or a number may stand for."""
    if spelled.isdecimal():
        return [int(spelled) // unit // _DAY for unit in _UNITS]
    with contextlib.suppress(ValueError):
        return [(date.fromisoformat(spelled) - date(1970, 1, 1)).days]
    return []
