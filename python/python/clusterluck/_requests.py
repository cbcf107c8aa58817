"""Requests to the durable store, apart from how a caller waits for them.

The blocking and the asyncio interface have only signatures and documentation. Each of their methods gets one of these
from `_durable_requests` or `_workflow_requests`, and passes it to `_blocking` or `_awaiting`.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Generic, Protocol, TypeVar

from clusterluck._changes import Decode
from clusterluck._native import Cursor, Job

T = TypeVar("T")
Result = TypeVar("Result", covariant=True)


@dataclass
class Request(Generic[T]):
    """A job that has not begun, and how to decode its result."""

    job: Job
    read: Callable[[str], T]


@dataclass
class Items(Generic[T]):
    """The source of an iterator."""

    cursor: Cursor
    read: Callable[[str], T]


@dataclass
class Rows(Generic[T]):
    """The source of a `Reader`, which reports its position."""

    cursor: Cursor
    read: Callable[..., T]
    after: str | None

    def count(self, limit: int | None) -> Request[int]:
        """Only a `Query` has it."""
        if limit is not None and not 0 <= limit < 2**64:
            raise ValueError(f"`limit` is {limit}: give a whole number from 0")
        return Request(self.cursor.count(2**64 - 1 if limit is None else limit), int)


@dataclass
class Batches:
    """The source of a `ChangeReader`."""

    cursor: Cursor
    decode: Decode
    after: str | None


class Dialogue(Protocol[Result]):
    """A request that needs the caller's code until it has a result."""

    def next(self) -> Job:
        """Waits for the next event."""

    def handle(self, text: str) -> Result | None:
        """Handles that event. The last one has the result."""


def is_true(text: str) -> bool:
    return text == "true"


def nothing(_: str) -> None:
    return None
