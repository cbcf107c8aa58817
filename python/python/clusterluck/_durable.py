"""Calls to durable servers, and registers, that wait for their results."""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Generic, TypeVar, overload

from clusterluck import _delivered, _native, _reading, _values
from clusterluck._changes import ChangeReader, RowChange
from clusterluck._collections import bounds
from clusterluck._keys import Kind, Methods
from clusterluck._peer import TIMEOUT, Base
from clusterluck._reading import Reader, StreamEvent
from clusterluck._registers import Register, Write, declare, expected, register, remembered
from clusterluck._stored import Upgrade
from clusterluck._threads import this_thread
from clusterluck._transactions import RegisterParts, ServerParts

T = TypeVar("T")


@dataclass(frozen=True)
class Missed:
    """A watch may have missed changes, because a leader has changed or the watcher was slow. Scan the keys again."""


class DurableServer(Methods):
    """The durable server of one key. `server.add(2)` is short for `server.call("add", 2)`."""

    def __init__(self, caller: Base, kind: str, key: str) -> None:
        self._caller, self._to = caller, (kind, key)

    @overload
    def call(
        self,
        message: str,
        value: object = None,
        *,
        reply: type[T],
        idempotency_key: str | None = None,
        timeout: float = TIMEOUT,
    ) -> T: ...
    @overload
    def call(
        self,
        message: str,
        value: object = None,
        *,
        reply: Any = Any,
        idempotency_key: str | None = None,
        timeout: float = TIMEOUT,
    ) -> Any: ...
    def call(
        self,
        message: str,
        value: object = None,
        *,
        reply: Any = Any,
        idempotency_key: str | None = None,
        timeout: float = TIMEOUT,
    ) -> Any:
        """Calls the server, and returns its reply once the turn is on a quorum of disks.

        The call is retried until `timeout`, and takes effect at most once. All calls with one `idempotency_key` take
        effect once together for at least a day, and get the first reply. Raises `CallFailed`.
        """
        job = self._caller._store.call(
            self._to, (message, _values.dump_message(value)), False, (idempotency_key, timeout)
        )
        return _values.answer(run(job), reply)

    def cast(
        self, message: str, value: object = None, *, idempotency_key: str | None = None, timeout: float = TIMEOUT
    ) -> None:
        """Sends a message that takes effect exactly once. It returns when the message is stored, before its turn."""
        run(
            self._caller._store.call(self._to, (message, _values.dump_message(value)), True, (idempotency_key, timeout))
        )


class Durable(Kind[DurableServer]):
    """A kind of durable servers. `accounts["ada"]` is the server of a key."""

    def __init__(self, caller: Base, kind: str) -> None:
        super().__init__(lambda key: DurableServer(caller, kind, key))
        self._caller, self._kind = caller, kind

    def part(self, key: str) -> ServerParts:
        """Makes the key's part of a transaction, such as `accounts.part("ada").withdraw(300)`. Nothing is sent."""
        return ServerParts(self._kind, key)

    def key_beside(self, name: str, other: DurableServer) -> str:
        """A key of this kind in the shard of `other`, so that a transaction over both is one write.

        It is `name` with a suffix such as `@3f`, which depends only on the two keys, and is the same in Rust.
        """
        return self._caller._store.key_beside((self._kind, name), other._to)

    def keys(self, prefix: str = "", *, after: str | None = None) -> Iterator[str]:
        """The stored keys that begin with `prefix`, in order. They are read in pages, and are not one snapshot."""
        return _Items(self._caller, self._caller._store.keys(self._kind, prefix, after), _values.load)

    def rows(
        self,
        key: str,
        field: str,
        of: Any = Any,
        *,
        keys: Any = Any,
        start: object = None,
        stop: object = None,
        prefix: object = None,
        reverse: bool = False,
        after: str | None = None,
        timeout: float = TIMEOUT,
    ) -> Reader[tuple[Any, Any]]:
        """The keys and values of a key's `Map`, or the numbers and entries of its `Log`, without a turn.

        `of` and `keys` are their types, and the range is as for `Map.items`. They are read in pages, and are not one
        snapshot. `timeout` applies to each page.
        """
        query = _values.dump(bounds(start, stop, prefix, reverse, keys))
        cursor = self._caller._store.rows((self._kind, key), field, query, after, timeout)
        return Reader(_Items(self._caller, cursor, str), _reading.row(keys, of), after)

    def index(
        self,
        name: str,
        of: Any = Any,
        *,
        start: object = None,
        stop: object = None,
        prefix: object = None,
        reverse: bool = False,
        after: str | None = None,
        timeout: float = TIMEOUT,
    ) -> Reader[tuple[Any, str]]:
        """The values of an index in order, as the type `of`, each with its key.

        It sees every turn that was acknowledged before it began. The other arguments are as for `rows`. Iterating
        raises `IndexIncomplete` while the index is being built, or if no node declares it.
        """
        query = _values.dump(bounds(start, stop, prefix, reverse, of))
        cursor = self._caller._store.index(self._kind, name, query, after, timeout)
        return Reader(_Items(self._caller, cursor, str), _reading.row(of, str), after)

    @overload
    def follow(
        self, key: str, field: str, of: type[T], *, start: int = 0, after: str | None = None
    ) -> Reader[tuple[int, T]]: ...
    @overload
    def follow(
        self, key: str, field: str, of: Any = Any, *, start: int = 0, after: str | None = None
    ) -> Reader[tuple[int, Any]]: ...
    def follow(
        self, key: str, field: str, of: Any = Any, *, start: int = 0, after: str | None = None
    ) -> Reader[tuple[int, Any]]:
        """The numbers and entries of a key's `Log` from `start` on, each once and in order. It waits for new ones.

        Iterating raises `Gap` if entries were dropped, and `CallTimeout` while the key has no leader. The same iterator
        continues after both. To resume in another process, pass its `cursor` as `after`, which overrides `start`.
        """
        cursor = self._caller._store.follow((self._kind, key), field, start, after)
        return Reader(_Items(self._caller, cursor, str), _reading.row(int, of), after)

    @overload
    def changes(
        self,
        of: type[T],
        *,
        version: int = 1,
        upgrades: Mapping[int, Upgrade] | None = None,
        after: str | None = None,
        wait: bool = True,
    ) -> ChangeReader[T]: ...
    @overload
    def changes(
        self,
        of: Any = Any,
        *,
        version: int = 1,
        upgrades: Mapping[int, Upgrade] | None = None,
        after: str | None = None,
        wait: bool = True,
    ) -> ChangeReader[Any]: ...
    def changes(
        self,
        of: Any = Any,
        *,
        version: int = 1,
        upgrades: Mapping[int, Upgrade] | None = None,
        after: str | None = None,
        wait: bool = True,
    ) -> ChangeReader[Any]:
        """The batches of this kind's feed: all existing states, and then each change. `after` is an earlier `cursor`.

        It waits for new changes, or ends after the stored ones without `wait`. For a kind in Python, give `version` and
        `upgrades` as to `serve_durable`. The collections of a state have only their lengths.

        Iterating raises `ValueError` at a change that is no `of`, until the reader's `skip_unreadable` is set.
        """
        decode = _delivered.states(of, version, upgrades)
        cursor = self._caller._store.changes(self._kind, None, after, wait)
        return ChangeReader(_Items(self._caller, cursor, str), decode, after)

    def row_changes(
        self, field: str, of: Any = Any, *, keys: Any = Any, after: str | None = None, wait: bool = True
    ) -> ChangeReader[RowChange[Any, Any]]:
        """Like `changes`, for the rows of a `Map` or a `Log` in all keys. `of` and `keys` are their types."""
        cursor = self._caller._store.changes(self._kind, field, after, wait)
        return ChangeReader(_Items(self._caller, cursor, str), _delivered.rows(keys, of), after)

    def delete(self, key: str, *, timeout: float = TIMEOUT) -> bool:
        """Deletes a key's state, collections and reminders. No handler runs. `False` if it had no state.

        It waits until the key's inbox is empty. A later message begins the key again.
        """
        return run(self._caller._store.delete((self._kind, key), timeout)) == "true"

    def delete_prefix(self, prefix: str) -> int:
        """Deletes the keys that begin with `prefix`, which is not empty, and counts them. It is safe to repeat."""
        return int(run(self._caller._store.delete_prefix(self._kind, prefix)))

    def end_turn(self, key: str) -> bool:
        """Rolls back the running turn of a key, as its time limit would. Returns whether there was one."""
        return bool(_values.load(run(self._caller._store.end_turn(self._kind, key))))

    def retry_failing(self, key: str | None = None) -> int:
        """Retries the failing reminders and messages of a key, or of all keys, now. Returns their number."""
        return int(run(self._caller._store.retry_failing(self._kind, key)))

    def discard_failing(self, key: str) -> int:
        """Deletes the failing reminders and messages of a key. Returns their number."""
        return int(run(self._caller._store.discard_failing(self._kind, key)))


class Registers(Generic[T]):
    """Linearizable keys with values of one type. A write is on a quorum of disks when it returns."""

    def __init__(self, caller: Base, name: str, of: Any) -> None:
        self._caller, self._name, self._of = caller, name, of
        declare(name, of)

    def get(self, key: str) -> Register[T]:
        """Reads a key. It sees every write that has returned before. Raises `CallFailed`, as all methods do."""
        return remembered(self._name, run(self._caller._store.get(self._name, key)), self._of)

    def set(
        self,
        key: str,
        value: T,
        *,
        if_version: int | None = None,
        if_absent: bool = False,
        idempotency_key: str | None = None,
        timeout: float = TIMEOUT,
    ) -> int:
        """Sets a key, and returns its new version. Raises `Conflict` if a condition does not hold."""
        condition = expected(if_version, if_absent)
        store, to = self._caller._store, (self._name, key)
        write = Write(to, value, self._of, condition)
        job = store.put(to, write.text, write.classes, condition, (idempotency_key, timeout))
        return int(run(job))

    def remove(
        self, key: str, *, if_version: int | None = None, idempotency_key: str | None = None, timeout: float = TIMEOUT
    ) -> None:
        """Removes a key. Raises `Conflict` if it does not have the version `if_version`."""
        run(self._caller._store.put((self._name, key), None, None, if_version, (idempotency_key, timeout)))

    def part(self, key: str) -> RegisterParts[T]:
        """Makes the key's part of a transaction, such as `flags.part("mode").set("lax")`. Nothing is sent."""
        return RegisterParts(self._name, key, self._of)

    def scan(self, prefix: str = "", *, after: str | None = None) -> Iterator[Register[T]]:
        """The registers whose keys begin with `prefix`, in order. They are read in pages, and are not one snapshot."""
        cursor = self._caller._store.scan(self._name, prefix, after)
        return _Items(self._caller, cursor, lambda text: remembered(self._name, text, self._of))

    def watch(self, prefix: str = "") -> Iterator[Register[T] | Missed]:
        """Every later change of the keys that begin with `prefix`. The watch ends when it is garbage-collected."""
        start, cursor = self._caller._store.watch(self._name, prefix)
        run(start)
        return _Items(self._caller, cursor, lambda text: change(text, self._of))


class _Items(Iterator[T]):
    """Unlike a generator, it can continue after an exception."""

    def __init__(self, caller: Base, cursor: _native.Cursor, read: Callable[[str], T]) -> None:
        self._kept_open, self._cursor, self._read = caller, cursor, read

    def __next__(self) -> T:
        while (text := self._cursor.take()) is None:
            run(self._cursor.fill())
        if text == "null":
            raise StopIteration
        return self._read(text)


def stream(caller: Base, name: str, of: Any, after: str | None, wait: bool) -> Reader[StreamEvent[Any]]:
    """The events of a stream."""
    cursor = caller._store.events(name, after, wait)
    return Reader(_Items(caller, cursor, str), _reading.event(of), after)


def run(job: _native.Job) -> str:
    """Waits for a result. A handler that waits may need another thread to run the handler that it has called."""
    threads = this_thread.threads
    return job.run() if threads is None else threads.wait_for(job.run)


def change(text: str, of: Any) -> Register[Any] | Missed:
    """Decodes what a watch reports."""
    return Missed() if text == "[]" else register(text, of)
