"""The requests for durable servers, registers and streams."""

import json
from collections.abc import Callable, Iterable, Mapping
from typing import Any, Generic, NamedTuple, TypeVar

from clusterluck import _delivered, _ordering, _reading, _values
from clusterluck._collections import bounds
from clusterluck._deploys import Checking, DeployCheck, Migration, OnProgress, Program
from clusterluck._native import Store
from clusterluck._reading import StreamEvent
from clusterluck._registers import Missed, Register, Write, declare, expected, register, remembered
from clusterluck._requests import Batches, Dialogue, Items, Request, Rows, is_true, nothing
from clusterluck._stored import Upgrade
from clusterluck._transactions import Part, RegisterParts, ServerParts, Transaction

T = TypeVar("T")

CurrentStore = Callable[[], Store]
"""A blocking client has another one after a fork."""


class Page(NamedTuple):
    """The arguments that select the rows of a list."""

    after: str | None
    timeout: float
    starts_with: str | None
    reverse: bool = False
    start: object = None
    stop: object = None
    prefix: object = None


class ServerRequests:
    """Those of one key."""

    def __init__(self, store: CurrentStore, kind: str, key: str) -> None:
        self._store = store
        self.to = (kind, key)

    def call(
        self, message: str, value: object, reply: Any, idempotency_key: str | None, timeout: float
    ) -> Request[Any]:
        job = self._store().call(self.to, (message, _values.dump_message(value)), False, (idempotency_key, timeout))
        return Request(job, lambda text: _values.answer(text, reply))

    def cast(self, message: str, value: object, idempotency_key: str | None, timeout: float) -> Request[None]:
        job = self._store().call(self.to, (message, _values.dump_message(value)), True, (idempotency_key, timeout))
        return Request(job, nothing)


class KindRequests:
    """Those of a kind of durable servers."""

    def __init__(self, store: CurrentStore, kind: str) -> None:
        self._store = store
        self._kind = kind

    def part(self, key: str) -> ServerParts:
        return ServerParts(self._kind, key)

    def key_beside(self, name: str, other: ServerRequests) -> str:
        return self._store().key_beside((self._kind, name), other.to)

    def keys(self, prefix: str, after: str | None) -> Items[str]:
        return Items(self._store().keys(self._kind, prefix, after), _values.load)

    def rows(self, key: str, field: str, of: Any, keys: Any, page: Page) -> Rows[tuple[Any, Any]]:
        return self._list({"rows": [key, field]}, keys, page, _reading.row(keys, of))

    def index(self, name: str, of: Any, page: Page) -> Rows[tuple[Any, str]]:
        return self._list({"index": name}, of, page, _reading.row(of, str))

    def index_with_states(
        self, name: str, states: Any, of: Any, version: int, page: Page
    ) -> Rows[tuple[Any, str, Any]]:
        decode = _delivered.states(states, version, None)

        def read(value: Any, key: str, state: Any) -> tuple[Any, str, Any]:
            return _ordering.read(value, of), key, decode(key, state)

        return self._list({"index_with_states": name}, of, page, read)

    def scan(self, of: Any, version: int, page: Page) -> Rows[tuple[str, Any]]:
        decode = _delivered.states(of, version, None)
        return self._list("states", str, page, lambda key, state: (key, decode(key, state)))

    def scan_rows(self, field: str, of: Any, keys: Any, page: Page) -> Rows[tuple[str, Any, Any]]:
        decode = _reading.row(keys, of)
        return self._list({"rows_of_all_keys": field}, str, page, lambda key, *row: (key, *decode(*row)))

    def _list(self, table: object, keys: Any, page: Page, read: Callable[..., T]) -> Rows[T]:
        """`python/src/lists.rs` has the tables, and the elements of their rows."""
        if not isinstance(page.starts_with, str | None):
            raise TypeError(f"`starts_with` is a str, not {type(page.starts_with).__name__}")
        within = bounds(page.start, page.stop, page.prefix, page.reverse, keys)
        request = {"table": table, "bounds": within, "starts_with": page.starts_with, "after": page.after}
        cursor = self._store().listing(self._kind, json.dumps(request | {"timeout": page.timeout}))
        return Rows(cursor, read, page.after)

    def follow(self, key: str, field: str, of: Any, start: int, after: str | None) -> Rows[tuple[int, Any]]:
        return Rows(self._store().follow((self._kind, key), field, start, after), _reading.row(int, of), after)

    def changes(
        self, of: Any, version: int, upgrades: Mapping[int, Upgrade] | None, after: str | None, wait: bool
    ) -> Batches:
        decode = _delivered.states(of, version, upgrades)
        return Batches(self._store().changes(self._kind, None, after, wait), decode, after)

    def row_changes(self, field: str, of: Any, keys: Any, after: str | None, wait: bool) -> Batches:
        return Batches(self._store().changes(self._kind, field, after, wait), _delivered.rows(keys, of), after)

    def delete(self, key: str, timeout: float) -> Request[bool]:
        return Request(self._store().delete((self._kind, key), timeout), is_true)

    def delete_prefix(self, prefix: str) -> Request[int]:
        return Request(self._store().delete_prefix(self._kind, prefix), int)

    def patch(self, key: str, fields: Mapping[str, object]) -> Request[None]:
        return Request(self._store().patch((self._kind, key), _values.dump(dict(fields))), nothing)

    def migrate(self) -> Request[Migration]:
        return Request(self._store().migrate(self._kind), _migration)

    def versions(self) -> Request[Migration]:
        return Request(self._store().versions(self._kind), _migration)

    def end_turn(self, key: str) -> Request[bool]:
        return Request(self._store().end_turn(self._kind, key), lambda text: bool(_values.load(text)))

    def retry_failing(self, key: str | None) -> Request[int]:
        return Request(self._store().retry_failing(self._kind, key), int)

    def discard_failing(self, key: str) -> Request[int]:
        return Request(self._store().discard_failing(self._kind, key), int)


class RegisterRequests(Generic[T]):
    """Those of the registers of one name."""

    def __init__(self, store: CurrentStore, name: str, of: Any) -> None:
        self._store = store
        self._name = name
        self._of = of
        declare(name, of)

    def get(self, key: str) -> Request[Register[T]]:
        return Request(self._store().get(self._name, key), self._read)

    def set(
        self, key: str, value: T, if_version: int | None, if_absent: bool, idempotency_key: str | None, timeout: float
    ) -> Request[int]:
        condition = expected(if_version, if_absent)
        to = (self._name, key)
        write = Write(to, value, self._of, condition)
        return Request(self._store().put(to, write.text, write.classes, condition, (idempotency_key, timeout)), int)

    def remove(self, key: str, if_version: int | None, idempotency_key: str | None, timeout: float) -> Request[None]:
        job = self._store().put((self._name, key), None, None, if_version, (idempotency_key, timeout))
        return Request(job, nothing)

    def part(self, key: str) -> RegisterParts[T]:
        return RegisterParts(self._name, key, self._of)

    def scan(self, prefix: str, after: str | None) -> Items[Register[T]]:
        return Items(self._store().scan(self._name, prefix, after), self._read)

    def watch(self, prefix: str) -> Request[Items[Register[T] | Missed]]:
        start, cursor = self._store().watch(self._name, prefix)
        return Request(start, lambda _: Items(cursor, self._read_change))

    def _read(self, text: str) -> Register[T]:
        return remembered(self._name, text, self._of)

    def _read_change(self, text: str) -> Register[T] | Missed:
        return Missed() if text == "[]" else register(text, self._of)


def skip_event(store: Store, stream: str, consumer: str, event: str) -> Request[bool]:
    return Request(store.skip_event(stream, consumer, event), is_true)


def rescan(store: Store, feed: str, consumer: str) -> Request[None]:
    return Request(store.rescan(feed, consumer), nothing)


def stream(store: Store, name: str, of: Any, after: str | None, wait: bool) -> Rows[StreamEvent[Any]]:
    return Rows(store.events(name, after, wait), _reading.event(of), after)


def atomically(store: Store, parts: Iterable[Part], idempotency_key: str | None, timeout: float) -> Request[list[Any]]:
    transaction = Transaction(store, parts, idempotency_key, timeout)
    return Request(transaction.job, transaction.results)


def check_deploy(store: Store, program: Program, progress: OnProgress | None) -> Dialogue[DeployCheck]:
    return Checking(store, program, progress)


def accept(store: Store, kind: str, id: str) -> Request[None]:
    return Request(store.accept(kind, id), nothing)


def wait_for_store(store: Store, within: float) -> Request[None]:
    return Request(store.ready(within), nothing)


def _migration(text: str) -> Migration:
    migration: Migration = _values.load(text, Migration)
    return migration
