"""What happens in a cluster."""

import json
from collections.abc import Iterator
from dataclasses import dataclass

from clusterluck._native import Watcher
from clusterluck._peer import Base


@dataclass(frozen=True)
class Event:
    """Something that happened, as a member tells it."""

    name: str
    """What it was, such as `member_up`. `clusterluck watch` prints the same names."""
    node: str | None
    """The node it is about, if it is about one."""
    details: dict[str, str]
    """The rest of it, by name."""


def events(text: str) -> list[Event]:
    """The events of one answer."""
    return [Event(**event) for event in json.loads(text)]


def stream(owner: Base) -> Iterator[Event]:
    """What happens from now on."""
    watcher = Watcher(owner._native)
    watcher.next()  # says from where on

    def follow(_kept_open: Base) -> Iterator[Event]:
        while True:
            yield from events(watcher.next())

    return follow(owner)
