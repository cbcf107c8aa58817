"""Calls to durable servers, and registers, that wait for their results."""

from collections.abc import Iterator, Mapping
from typing import Any, Generic, TypeVar, overload

from clusterluck import _blocking
from clusterluck._changes import ChangeReader, RowChange
from clusterluck._deploys import Migration
from clusterluck._durable_requests import KindRequests, Page, RegisterRequests, ServerRequests
from clusterluck._keys import Kind, Methods
from clusterluck._peer import TIMEOUT, Base
from clusterluck._reading import Query, Reader
from clusterluck._registers import Missed, Register
from clusterluck._stored import Upgrade
from clusterluck._transactions import RegisterParts, ServerParts

T = TypeVar("T")


class DurableServer(Methods):
    """The durable server of one key. `server.add(2)` is short for `server.call("add", 2)`."""

    def __init__(self, caller: Base, kind: str, key: str) -> None:
        self._requests = ServerRequests(lambda: caller._store, kind, key)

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
        return _blocking.result(self._requests.call(message, value, reply, idempotency_key, timeout))

    def cast(
        self, message: str, value: object = None, *, idempotency_key: str | None = None, timeout: float = TIMEOUT
    ) -> None:
        """Sends a message that takes effect exactly once. It returns when the message is stored, before its turn."""
        _blocking.result(self._requests.cast(message, value, idempotency_key, timeout))


class Durable(Kind[DurableServer]):
    """A kind of durable servers. `accounts["ada"]` is the server of a key."""

    def __init__(self, caller: Base, kind: str) -> None:
        super().__init__(lambda key: DurableServer(caller, kind, key))
        self._caller = caller
        self._requests = KindRequests(lambda: caller._store, kind)

    def part(self, key: str) -> ServerParts:
        """Makes the key's part of a transaction, such as `accounts.part("ada").withdraw(300)`. Nothing is sent."""
        return self._requests.part(key)

    def key_beside(self, name: str, other: DurableServer) -> str:
        """A key of this kind in the shard of `other`, so that a transaction over both is one write.

        It is `name` with a suffix such as `@3f`, which depends only on the two keys, and is the same in Rust.
        """
        return self._requests.key_beside(name, other._requests)

    def keys(self, prefix: str = "", *, after: str | None = None) -> Iterator[str]:
        """The stored keys that begin with `prefix`, in order. They are read in pages, and are not one snapshot."""
        return _blocking.iterator(self._caller, self._requests.keys(prefix, after))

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
    ) -> Query[tuple[Any, Any]]:
        """The keys and values of a key's `Map`, or the numbers and entries of its `Log`, without a turn.

        `of` and `keys` are their types, and the range is as for `Map.items`. `starts_with` selects the keys that begin
        with a text, in the element after the `prefix` of a tuple. The rows are read in pages, and are not one snapshot.
        `timeout` applies to each page.
        """
        page = Page(after, timeout, starts_with, reverse, start, stop, prefix)
        return _blocking.query(self._caller, self._requests.rows(key, field, of, keys, page))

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
    ) -> Query[tuple[Any, str]]:
        """The values of an index in order, as the type `of`, each with its key.

        It sees every turn that was acknowledged before it began. The other arguments are as for `rows`. Iterating
        raises `IndexIncomplete` while the index is being built, or if no node declares it.
        """
        page = Page(after, timeout, starts_with, reverse, start, stop, prefix)
        return _blocking.query(self._caller, self._requests.index(name, of, page))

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
    ) -> Query[tuple[Any, str, Any]]:
        """Like `index`, and each entry also has the state of its key, as the type `states`. No handler runs.

        The states are as those of `scan`.
        """
        page = Page(after, timeout, starts_with, reverse, start, stop, prefix)
        return _blocking.query(self._caller, self._requests.index_with_states(name, states, of, version, page))

    def scan(
        self,
        of: Any = Any,
        *,
        version: int = 1,
        starts_with: str | None = None,
        reverse: bool = False,
        after: str | None = None,
        timeout: float = TIMEOUT,
    ) -> Query[tuple[str, Any]]:
        """The stored keys in order, each with its state as the type `of`. No handler runs.

        For a kind in Python, give `version` as to `serve_durable`. The collections of a state have only their lengths.
        """
        page = Page(after, timeout, starts_with, reverse)
        return _blocking.query(self._caller, self._requests.scan(of, version, page))

    def scan_rows(
        self,
        field: str,
        of: Any = Any,
        *,
        keys: Any = Any,
        starts_with: str | None = None,
        after: str | None = None,
        timeout: float = TIMEOUT,
    ) -> Query[tuple[str, Any, Any]]:
        """The rows of a `Map` or a `Log` in all keys: the key's name, and then the key and the value of the row.

        They ascend by that name, and `starts_with` applies to it. `of` and `keys` are as for `rows`.
        """
        page = Page(after, timeout, starts_with)
        return _blocking.query(self._caller, self._requests.scan_rows(field, of, keys, page))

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
        return _blocking.reader(self._caller, self._requests.follow(key, field, of, start, after))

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
        return _blocking.change_reader(self._caller, self._requests.changes(of, version, upgrades, after, wait))

    def row_changes(
        self, field: str, of: Any = Any, *, keys: Any = Any, after: str | None = None, wait: bool = True
    ) -> ChangeReader[RowChange[Any, Any]]:
        """Like `changes`, for the rows of a `Map` or a `Log` in all keys. `of` and `keys` are their types."""
        return _blocking.change_reader(self._caller, self._requests.row_changes(field, of, keys, after, wait))

    def delete(self, key: str, *, timeout: float = TIMEOUT) -> bool:
        """Deletes a key's state, collections and reminders. No handler runs. `False` if it had no state.

        It waits until the key's inbox is empty. The key is then absent, or has its first state.
        """
        return _blocking.result(self._requests.delete(key, timeout))

    def delete_prefix(self, prefix: str) -> int:
        """Deletes the keys that begin with `prefix`, which is not empty, and counts them. It is safe to repeat."""
        return _blocking.result(self._requests.delete_prefix(prefix))

    def patch(self, key: str, fields: Mapping[str, object]) -> None:
        """Changes fields of one stored state between two turns, as a JSON merge patch. No handler runs.

        A nested dictionary changes only the fields that it names. `None` clears an optional field, resets any other to
        its default, and removes the entry of a dictionary. A patch that does not fit the class raises `CallFailed` with
        the field's name, and changes nothing. Collections cannot be patched.
        """
        _blocking.result(self._requests.patch(key, fields))

    def migrate(self) -> Migration:
        """Rewrites all states and rows in the current class, while calls go on. No handler runs.

        Earlier programs may be unable to read them afterwards. It can be interrupted, and continues at the next call.
        It goes on past keys that do not fit, and then raises `NotMigrated`.
        """
        return _blocking.result(self._requests.migrate())

    def versions(self) -> Migration:
        """Counts the keys by version, and changes nothing. `is_current` says whether the upgrades can be removed."""
        return _blocking.result(self._requests.versions())

    def end_turn(self, key: str) -> bool:
        """Rolls back the running turn of a key, as its time limit would. Returns whether there was one."""
        return _blocking.result(self._requests.end_turn(key))

    def retry_failing(self, key: str | None = None) -> int:
        """Retries the failing reminders and messages of a key, or of all keys, now. Returns their number."""
        return _blocking.result(self._requests.retry_failing(key))

    def discard_failing(self, key: str) -> int:
        """Deletes the failing reminders and messages of a key. Returns their number."""
        return _blocking.result(self._requests.discard_failing(key))


class Registers(Generic[T]):
    """Linearizable keys with values of one type. A write is on a quorum of disks when it returns."""

    def __init__(self, caller: Base, name: str, of: Any) -> None:
        self._caller = caller
        self._requests: RegisterRequests[T] = RegisterRequests(lambda: caller._store, name, of)

    def get(self, key: str) -> Register[T]:
        """Reads a key. It sees every write that has returned before. Raises `CallFailed`, as all methods do."""
        return _blocking.result(self._requests.get(key))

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
        return _blocking.result(self._requests.set(key, value, if_version, if_absent, idempotency_key, timeout))

    def remove(
        self, key: str, *, if_version: int | None = None, idempotency_key: str | None = None, timeout: float = TIMEOUT
    ) -> None:
        """Removes a key. Raises `Conflict` if it does not have the version `if_version`."""
        _blocking.result(self._requests.remove(key, if_version, idempotency_key, timeout))

    def part(self, key: str) -> RegisterParts[T]:
        """Makes the key's part of a transaction, such as `flags.part("mode").set("lax")`. Nothing is sent."""
        return self._requests.part(key)

    def scan(self, prefix: str = "", *, after: str | None = None) -> Iterator[Register[T]]:
        """The registers whose keys begin with `prefix`, in order. They are read in pages, and are not one snapshot."""
        return _blocking.iterator(self._caller, self._requests.scan(prefix, after))

    def watch(self, prefix: str = "") -> Iterator[Register[T] | Missed]:
        """Every later change of the keys that begin with `prefix`. The watch ends when it is garbage-collected."""
        return _blocking.iterator(self._caller, _blocking.result(self._requests.watch(prefix)))
