"""Executes requests in the caller's thread."""

from collections.abc import Iterator
from typing import Any, TypeVar

from clusterluck._changes import ChangeReader
from clusterluck._native import Job
from clusterluck._peer import Base
from clusterluck._reading import Query, Reader
from clusterluck._requests import Batches, Dialogue, Items, Request, Rows
from clusterluck._threads import this_thread

T = TypeVar("T")


def result(request: Request[T]) -> T:
    return request.read(_run(request.job))


def conclusion(dialogue: Dialogue[T]) -> T:
    while (found := dialogue.handle(_run(dialogue.next()))) is None:
        pass
    return found


def iterator(caller: Base, items: Items[T]) -> Iterator[T]:
    return _Iterator(caller, items)


def reader(caller: Base, rows: Rows[T]) -> Reader[T]:
    return Reader(_Iterator(caller, Items(rows.cursor, str)), rows.read, rows.after)


def query(caller: Base, rows: Rows[T]) -> Query[T]:
    texts = _Iterator(caller, Items(rows.cursor, str))
    return Query(texts, rows.read, rows.after, lambda limit: result(rows.count(limit)))


def change_reader(caller: Base, batches: Batches) -> ChangeReader[Any]:
    return ChangeReader(_Iterator(caller, Items(batches.cursor, str)), batches.decode, batches.after)


class _Iterator(Iterator[T]):
    """Unlike a generator, it can continue after an exception."""

    def __init__(self, caller: Base, items: Items[T]) -> None:
        self._kept_open = caller
        self._items = items

    def __next__(self) -> T:
        while (text := self._items.cursor.take()) is None:
            _run(self._items.cursor.fill())
        if text == "null":
            raise StopIteration
        return self._items.read(text)


def _run(job: Job) -> str:
    """A handler that waits may need another thread to run the handler that it has called."""
    threads = this_thread.threads
    return job.run() if threads is None else threads.wait_for(job.run)
