"""Cluster events."""

import json
from collections.abc import Iterator
from dataclasses import dataclass

from clusterluck._native import Watcher
from clusterluck._peer import Base


@dataclass(frozen=True)
class Event:
    """An event that a member has reported."""

    name: str
    """The kind of event, such as `member_up`. `clusterluck watch` prints the same names."""
    node: str | None
    """The node that the event concerns, if any."""
    details: dict[str, str]
    """The event's other fields, by name."""


def events(text: str) -> list[Event]:
    """The events of one answer."""
    return [Event(**event) for event in json.loads(text)]


def stream(owner: Base) -> Iterator[Event]:
    """Yields the events from now on."""
    watcher = Watcher(owner._native)
    watcher.next()  # sets the starting position

    def follow(_kept_open: Base) -> Iterator[Event]:
        while True:
            yield from events(watcher.next())

    return follow(owner)
