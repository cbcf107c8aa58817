"""Durable servers and registers for asyncio."""

from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from typing import Any, Generic, TypeVar, overload

from clusterluck import _delivered, _native, _reading, _values
from clusterluck._changes import AsyncChangeReader, RowChange
from clusterluck._collections import bounds
from clusterluck._durable import Missed, change
from clusterluck._keys import Kind, Methods
from clusterluck._peer import TIMEOUT
from clusterluck._reading import AsyncReader, StreamEvent
from clusterluck._registers import Register, Write, declare, expected, remembered
from clusterluck._stored import Upgrade
from clusterluck._transactions import RegisterParts, ServerParts

T = TypeVar("T")

Wait = Callable[[Callable[[int], _native.UnderWay]], Awaitable[str]]
"""Begins a request in the caller's event loop, and waits for its result."""


class DurableServer(Methods):
    """The durable server of one key. As `clusterluck.DurableServer`."""

    def __init__(self, store: _native.Store, wait: Wait, kind: str, key: str) -> None:
        self._store, self._wait, self._to = store, wait, (kind, key)

    @overload
    async def call(
        self,
        message: str,
        value: object = None,
        *,
        reply: type[T],
        idempotency_key: str | None = None,
        timeout: float = TIMEOUT,
    ) -> T: ...
    @overload
    async def call(
        self,
        message: str,
        value: object = None,
        *,
        reply: Any = Any,
        idempotency_key: str | None = None,
        timeout: float = TIMEOUT,
    ) -> Any: ...
    async def call(
        self,
        message: str,
        value: object = None,
        *,
        reply: Any = Any,
        idempotency_key: str | None = None,
        timeout: float = TIMEOUT,
    ) -> Any:
        """Calls the server, and returns its reply. A cancelled call may still take effect, once."""
        job = self._store.call(self._to, (message, _values.dump_message(value)), False, (idempotency_key, timeout))
        return _values.answer(await self._wait(job.begin), reply)

    async def cast(
        self, message: str, value: object = None, *, idempotency_key: str | None = None, timeout: float = TIMEOUT
    ) -> None:
        """Sends a message that takes effect exactly once. It returns when the message is stored, before its turn."""
        job = self._store.call(self._to, (message, _values.dump_message(value)), True, (idempotency_key, timeout))
        await self._wait(job.begin)


class Durable(Kind[DurableServer]):
    """A kind of durable servers. As `clusterluck.Durable`."""

    def __init__(self, store: _native.Store, wait: Wait, kind: str) -> None:
        super().__init__(lambda key: DurableServer(store, wait, kind, key))
        self._store, self._wait, self._kind = store, wait, kind

    def part(self, key: str) -> ServerParts:
        """Makes the key's part of a transaction, such as `accounts.part("ada").withdraw(300)`. Nothing is sent."""
        return ServerParts(self._kind, key)

    def key_beside(self, name: str, other: DurableServer) -> str:
        """A key of this kind in the shard of `other`, so that a transaction over both is one write.

        It is `name` with a suffix such as `@3f`, which depends only on the two keys, and is the same in Rust.
        """
        return self._store.key_beside((self._kind, name), other._to)

    def keys(self, prefix: str = "", *, after: str | None = None) -> AsyncIterator[str]:
        """The stored keys that begin with `prefix`, in order."""
        return _Items(self._wait, self._store.keys(self._kind, prefix, after), _values.load)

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
    ) -> AsyncReader[tuple[Any, Any]]:
        """The keys and values of a key's `Map`, or the numbers and entries of its `Log`, without a turn."""
        query = _values.dump(bounds(start, stop, prefix, reverse, keys))
        cursor = self._store.rows((self._kind, key), field, query, after, timeout)
        return AsyncReader(_Items(self._wait, cursor, str), _reading.row(keys, of), after)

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
    ) -> AsyncReader[tuple[Any, str]]:
        """The values of an index in order, as the type `of`, each with its key."""
        query = _values.dump(bounds(start, stop, prefix, reverse, of))
        cursor = self._store.index(self._kind, name, query, after, timeout)
        return AsyncReader(_Items(self._wait, cursor, str), _reading.row(of, str), after)

    @overload
    def follow(
        self, key: str, field: str, of: type[T], *, start: int = 0, after: str | None = None
    ) -> AsyncReader[tuple[int, T]]: ...
    @overload
    def follow(
        self, key: str, field: str, of: Any = Any, *, start: int = 0, after: str | None = None
    ) -> AsyncReader[tuple[int, Any]]: ...
    def follow(
        self, key: str, field: str, of: Any = Any, *, start: int = 0, after: str | None = None
    ) -> AsyncReader[tuple[int, Any]]:
        """The numbers and entries of a key's `Log` from `start` on, each once and in order. It waits for new ones."""
        cursor = self._store.follow((self._kind, key), field, start, after)
        return AsyncReader(_Items(self._wait, cursor, str), _reading.row(int, of), after)

    @overload
    def changes(
        self,
        of: type[T],
        *,
        version: int = 1,
        upgrades: Mapping[int, Upgrade] | None = None,
        after: str | None = None,
        wait: bool = True,
    ) -> AsyncChangeReader[T]: ...
    @overload
    def changes(
        self,
        of: Any = Any,
        *,
        version: int = 1,
        upgrades: Mapping[int, Upgrade] | None = None,
        after: str | None = None,
        wait: bool = True,
    ) -> AsyncChangeReader[Any]: ...
    def changes(
        self,
        of: Any = Any,
        *,
        version: int = 1,
        upgrades: Mapping[int, Upgrade] | None = None,
        after: str | None = None,
        wait: bool = True,
    ) -> AsyncChangeReader[Any]:
        """The batches of this kind's feed, for `async for`: all existing states, and then each change."""
        decode = _delivered.states(of, version, upgrades)
        cursor = self._store.changes(self._kind, None, after, wait)
        return AsyncChangeReader(_Items(self._wait, cursor, str), decode, after)

    def row_changes(
        self, field: str, of: Any = Any, *, keys: Any = Any, after: str | None = None, wait: bool = True
    ) -> AsyncChangeReader[RowChange[Any, Any]]:
        """Like `changes`, for the rows of a `Map` or a `Log` in all keys. `of` and `keys` are their types."""
        cursor = self._store.changes(self._kind, field, after, wait)
        return AsyncChangeReader(_Items(self._wait, cursor, str), _delivered.rows(keys, of), after)

    async def delete(self, key: str, *, timeout: float = TIMEOUT) -> bool:
        """Deletes a key's state, collections and reminders. No handler runs. `False` if it had no state."""
        return await self._wait(self._store.delete((self._kind, key), timeout).begin) == "true"

    async def delete_prefix(self, prefix: str) -> int:
        """Deletes the keys that begin with `prefix`, which is not empty, and counts them. It is safe to repeat."""
        return int(await self._wait(self._store.delete_prefix(self._kind, prefix).begin))

    async def end_turn(self, key: str) -> bool:
        """Rolls back the running turn of a key, as its time limit would. Returns whether there was one."""
        return bool(_values.load(await self._wait(self._store.end_turn(self._kind, key).begin)))

    async def retry_failing(self, key: str | None = None) -> int:
        """Retries the failing reminders and messages of a key, or of all keys, now. Returns their number."""
        return int(await self._wait(self._store.retry_failing(self._kind, key).begin))

    async def discard_failing(self, key: str) -> int:
        """Deletes the failing reminders and messages of a key. Returns their number."""
        return int(await self._wait(self._store.discard_failing(self._kind, key).begin))


class Registers(Generic[T]):
    """Linearizable keys with values of one type. As `clusterluck.Registers`."""

    def __init__(self, store: _native.Store, wait: Wait, name: str, of: Any) -> None:
        self._store, self._wait, self._name, self._of = store, wait, name, of
        declare(name, of)

    async def get(self, key: str) -> Register[T]:
        """Reads a key. It sees every write that has returned before."""
        return remembered(self._name, await self._wait(self._store.get(self._name, key).begin), self._of)

    async def set(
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
        to = (self._name, key)
        write = Write(to, value, self._of, condition)
        job = self._store.put(to, write.text, write.classes, condition, (idempotency_key, timeout))
        return int(await self._wait(job.begin))

    async def remove(
        self, key: str, *, if_version: int | None = None, idempotency_key: str | None = None, timeout: float = TIMEOUT
    ) -> None:
        """Removes a key. Raises `Conflict` if it does not have the version `if_version`."""
        await self._wait(self._store.put((self._name, key), None, None, if_version, (idempotency_key, timeout)).begin)

    def part(self, key: str) -> RegisterParts[T]:
        """Makes the key's part of a transaction, such as `flags.part("mode").set("lax")`. Nothing is sent."""
        return RegisterParts(self._name, key, self._of)

    def scan(self, prefix: str = "", *, after: str | None = None) -> AsyncIterator[Register[T]]:
        """The registers whose keys begin with `prefix`, in order."""
        cursor = self._store.scan(self._name, prefix, after)
        return _Items(self._wait, cursor, lambda text: remembered(self._name, text, self._of))

    async def watch(self, prefix: str = "") -> AsyncIterator[Register[T] | Missed]:
        """Starts a watch, and returns every later change. Cancelling a wait for the next change loses none."""
        start, cursor = self._store.watch(self._name, prefix)
        await self._wait(start.begin)
        return _Items(self._wait, cursor, lambda text: change(text, self._of))


def stream(wait: Wait, cursor: _native.Cursor, of: Any, after: str | None) -> AsyncReader[StreamEvent[Any]]:
    """The events of a stream."""
    return AsyncReader(_Items(wait, cursor, str), _reading.event(of), after)


class _Items(AsyncIterator[T]):
    """Unlike a generator, it can continue after an exception or a cancellation."""

    def __init__(self, wait: Wait, cursor: _native.Cursor, read: Callable[[str], T]) -> None:
        self._wait, self._cursor, self._read = wait, cursor, read

    async def __anext__(self) -> T:
        while (text := self._cursor.take()) is None:
            await self._wait(self._cursor.fill().begin)
        if text == "null":
            raise StopAsyncIteration
        return self._read(text)
