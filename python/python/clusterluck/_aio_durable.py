"""Durable servers and registers for asyncio."""

from collections.abc import AsyncIterator, Mapping
from typing import Any, Generic, TypeVar, overload

from clusterluck import _awaiting, _native
from clusterluck._awaiting import Wait
from clusterluck._changes import AsyncChangeReader, RowChange
from clusterluck._deploys import Migration
from clusterluck._durable_requests import KindRequests, Page, RegisterRequests, ServerRequests
from clusterluck._keys import Kind, Methods
from clusterluck._peer import TIMEOUT
from clusterluck._reading import AsyncQuery, AsyncReader
from clusterluck._registers import Missed, Register
from clusterluck._stored import Upgrade
from clusterluck._transactions import RegisterParts, ServerParts

T = TypeVar("T")


class DurableServer(Methods):
    """The durable server of one key. As `clusterluck.DurableServer`."""

    def __init__(self, store: _native.Store, wait: Wait, kind: str, key: str) -> None:
        self._wait = wait
        self._requests = ServerRequests(lambda: store, kind, key)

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
        return await _awaiting.result(self._wait, self._requests.call(message, value, reply, idempotency_key, timeout))

    async def cast(
        self, message: str, value: object = None, *, idempotency_key: str | None = None, timeout: float = TIMEOUT
    ) -> None:
        """Sends a message that takes effect exactly once. It returns when the message is stored, before its turn."""
        await _awaiting.result(self._wait, self._requests.cast(message, value, idempotency_key, timeout))


class Durable(Kind[DurableServer]):
    """A kind of durable servers. As `clusterluck.Durable`."""

    def __init__(self, store: _native.Store, wait: Wait, kind: str) -> None:
        super().__init__(lambda key: DurableServer(store, wait, kind, key))
        self._wait = wait
        self._requests = KindRequests(lambda: store, kind)

    def part(self, key: str) -> ServerParts:
        """Makes the key's part of a transaction, such as `accounts.part("ada").withdraw(300)`. Nothing is sent."""
        return self._requests.part(key)

    def key_beside(self, name: str, other: DurableServer) -> str:
        """A key of this kind in the shard of `other`, so that a transaction over both is one write.

        It is `name` with a suffix such as `@3f`, which depends only on the two keys, and is the same in Rust.
        """
        return self._requests.key_beside(name, other._requests)

    def keys(self, prefix: str = "", *, after: str | None = None) -> AsyncIterator[str]:
        """The stored keys that begin with `prefix`, in order."""
        return _awaiting.iterator(self._wait, self._requests.keys(prefix, after))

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
        starts_with: str | None = None,
        reverse: bool = False,
        after: str | None = None,
        timeout: float = TIMEOUT,
    ) -> AsyncQuery[tuple[Any, Any]]:
        """The keys and values of a key's `Map`, or the numbers and entries of its `Log`, without a turn."""
        page = Page(after, timeout, starts_with, reverse, start, stop, prefix)
        return _awaiting.query(self._wait, self._requests.rows(key, field, of, keys, page))

    def index(
        self,
        name: str,
        of: Any = Any,
        *,
        start: object = None,
        stop: object = None,
        prefix: object = None,
        starts_with: str | None = None,
        reverse: bool = False,
        after: str | None = None,
        timeout: float = TIMEOUT,
    ) -> AsyncQuery[tuple[Any, str]]:
        """The values of an index in order, as the type `of`, each with its key."""
        page = Page(after, timeout, starts_with, reverse, start, stop, prefix)
        return _awaiting.query(self._wait, self._requests.index(name, of, page))

    def index_with_states(
        self,
        name: str,
        states: Any = Any,
        of: Any = Any,
        *,
        version: int = 1,
        start: object = None,
        stop: object = None,
        prefix: object = None,
        starts_with: str | None = None,
        reverse: bool = False,
        after: str | None = None,
        timeout: float = TIMEOUT,
    ) -> AsyncQuery[tuple[Any, str, Any]]:
        """Like `index`, and each entry also has the state of its key, as the type `states`. No handler runs."""
        page = Page(after, timeout, starts_with, reverse, start, stop, prefix)
        return _awaiting.query(self._wait, self._requests.index_with_states(name, states, of, version, page))

    def scan(
        self,
        of: Any = Any,
        *,
        version: int = 1,
        starts_with: str | None = None,
        reverse: bool = False,
        after: str | None = None,
        timeout: float = TIMEOUT,
    ) -> AsyncQuery[tuple[str, Any]]:
        """The stored keys in order, each with its state as the type `of`. No handler runs."""
        page = Page(after, timeout, starts_with, reverse)
        return _awaiting.query(self._wait, self._requests.scan(of, version, page))

    def scan_rows(
        self,
        field: str,
        of: Any = Any,
        *,
        keys: Any = Any,
        starts_with: str | None = None,
        after: str | None = None,
        timeout: float = TIMEOUT,
    ) -> AsyncQuery[tuple[str, Any, Any]]:
        """The rows of a `Map` or a `Log` in all keys: the key's name, and then the key and the value of the row."""
        page = Page(after, timeout, starts_with)
        return _awaiting.query(self._wait, self._requests.scan_rows(field, of, keys, page))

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
        return _awaiting.reader(self._wait, self._requests.follow(key, field, of, start, after))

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
        return _awaiting.change_reader(self._wait, self._requests.changes(of, version, upgrades, after, wait))

    def row_changes(
        self, field: str, of: Any = Any, *, keys: Any = Any, after: str | None = None, wait: bool = True
    ) -> AsyncChangeReader[RowChange[Any, Any]]:
        """Like `changes`, for the rows of a `Map` or a `Log` in all keys. `of` and `keys` are their types."""
        return _awaiting.change_reader(self._wait, self._requests.row_changes(field, of, keys, after, wait))

    async def delete(self, key: str, *, timeout: float = TIMEOUT) -> bool:
        """Deletes a key's state, collections and reminders. No handler runs. `False` if it had no state."""
        return await _awaiting.result(self._wait, self._requests.delete(key, timeout))

    async def delete_prefix(self, prefix: str) -> int:
        """Deletes the keys that begin with `prefix`, which is not empty, and counts them. It is safe to repeat."""
        return await _awaiting.result(self._wait, self._requests.delete_prefix(prefix))

    async def patch(self, key: str, fields: Mapping[str, object]) -> None:
        """Changes fields of one stored state between two turns, as a JSON merge patch. No handler runs."""
        await _awaiting.result(self._wait, self._requests.patch(key, fields))

    async def migrate(self) -> Migration:
        """Rewrites all states and rows in the current class. After a cancellation, the next call continues."""
        return await _awaiting.result(self._wait, self._requests.migrate())

    async def versions(self) -> Migration:
        """Counts the keys by version, and changes nothing. `is_current` says whether the upgrades can be removed."""
        return await _awaiting.result(self._wait, self._requests.versions())

    async def end_turn(self, key: str) -> bool:
        """Rolls back the running turn of a key, as its time limit would. Returns whether there was one."""
        return await _awaiting.result(self._wait, self._requests.end_turn(key))

    async def retry_failing(self, key: str | None = None) -> int:
        """Retries the failing reminders and messages of a key, or of all keys, now. Returns their number."""
        return await _awaiting.result(self._wait, self._requests.retry_failing(key))

    async def discard_failing(self, key: str) -> int:
        """Deletes the failing reminders and messages of a key. Returns their number."""
        return await _awaiting.result(self._wait, self._requests.discard_failing(key))


class Registers(Generic[T]):
    """Linearizable keys with values of one type. As `clusterluck.Registers`."""

    def __init__(self, store: _native.Store, wait: Wait, name: str, of: Any) -> None:
        self._wait = wait
        self._requests: RegisterRequests[T] = RegisterRequests(lambda: store, name, of)

    async def get(self, key: str) -> Register[T]:
        """Reads a key. It sees every write that has returned before."""
        return await _awaiting.result(self._wait, self._requests.get(key))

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
        request = self._requests.set(key, value, if_version, if_absent, idempotency_key, timeout)
        return await _awaiting.result(self._wait, request)

    async def remove(
        self, key: str, *, if_version: int | None = None, idempotency_key: str | None = None, timeout: float = TIMEOUT
    ) -> None:
        """Removes a key. Raises `Conflict` if it does not have the version `if_version`."""
        await _awaiting.result(self._wait, self._requests.remove(key, if_version, idempotency_key, timeout))

    def part(self, key: str) -> RegisterParts[T]:
        """Makes the key's part of a transaction, such as `flags.part("mode").set("lax")`. Nothing is sent."""
        return self._requests.part(key)

    def scan(self, prefix: str = "", *, after: str | None = None) -> AsyncIterator[Register[T]]:
        """The registers whose keys begin with `prefix`, in order."""
        return _awaiting.iterator(self._wait, self._requests.scan(prefix, after))

    async def watch(self, prefix: str = "") -> AsyncIterator[Register[T] | Missed]:
        """Starts a watch, and returns every later change. Cancelling a wait for the next change loses none."""
        return _awaiting.iterator(self._wait, await _awaiting.result(self._wait, self._requests.watch(prefix)))
