"""The blocking client."""

import functools
import os
from collections.abc import Iterable, Iterator
from types import TracebackType
from typing import Any, TypeVar, overload

from clusterluck import _blocking, _durable_requests, _environment, _native, _values
from clusterluck._deploys import DeployCheck, OnProgress, Program
from clusterluck._durable import Durable, Registers
from clusterluck._events import Event, stream
from clusterluck._keys import Kind, Methods
from clusterluck._peer import TIMEOUT, Base, To, place, settings, texts
from clusterluck._reading import Reader, StreamEvent
from clusterluck._threads import this_thread
from clusterluck._transactions import Part
from clusterluck._queues import Queue
from clusterluck._workflows import Workflows

T = TypeVar("T")
Self = TypeVar("Self", bound="Caller")
AnyClient = TypeVar("AnyClient", bound="Client")


class Caller(Base):
    """The calling interface of clients and nodes. It is thread-safe."""

    @overload
    def call(
        self,
        server: str,
        message: str,
        value: object = None,
        *,
        reply: type[T],
        node: str | None = None,
        key: str | bytes | None = None,
        timeout: float = TIMEOUT,
    ) -> T: ...
    @overload
    def call(
        self,
        server: str,
        message: str,
        value: object = None,
        *,
        reply: Any = Any,
        node: str | None = None,
        key: str | bytes | None = None,
        timeout: float = TIMEOUT,
    ) -> Any: ...
    def call(
        self,
        server: str,
        message: str,
        value: object = None,
        *,
        reply: Any = Any,
        node: str | None = None,
        key: str | bytes | None = None,
        timeout: float = TIMEOUT,
    ) -> Any:
        """Calls a gen_server, and returns its reply.

        The call goes to the named server on `node`, or on the owner of `key`. If the owner has certainly not executed
        it, it is retried on a replica. The reply is decoded as the type `reply`, such as a dataclass.

        Raises `CallFailed`, which says whether the call was executed.
        """
        return self._send(place(server, node, key), message, value, reply, False, timeout)

    def cast(
        self,
        server: str,
        message: str,
        value: object = None,
        *,
        node: str | None = None,
        key: str | bytes | None = None,
        timeout: float = TIMEOUT,
    ) -> None:
        """Sends a message without a reply, and returns when the server has accepted it."""
        self._send(place(server, node, key), message, value, None, True, timeout)

    @overload
    def keyed(self, kind: str) -> Kind["KeyedServer"]: ...
    @overload
    def keyed(self, kind: str, key: str) -> "KeyedServer": ...
    def keyed(self, kind: str, key: str | None = None) -> "Kind[KeyedServer] | KeyedServer":
        """A kind of keyed servers, or the server of one key. A server is on its key's owner, and moves with the key."""
        servers = Kind(lambda key: KeyedServer(self, (kind, "keyed", key.encode())))
        return servers if key is None else servers[key]

    def durable(self, kind: str) -> Durable:
        """A kind of durable servers that the members run, in any language."""
        return Durable(self, kind)

    @overload
    def workflows(self, kind: str, of: type[T]) -> Workflows[T]: ...
    @overload
    def workflows(self, kind: str, of: Any = Any) -> Workflows[Any]: ...
    def workflows(self, kind: str, of: Any = Any) -> Workflows[Any]:
        """A kind of workflows that Rust members have declared, with results of the type `of`."""
        return Workflows(self, kind, of)

    def queue(self, name: str) -> Queue:
        """A queue of workflows that Rust members declare."""
        return Queue(self, name)

    def skip_event(self, stream: str, consumer: str, event: str) -> bool:
        """Lets a consumer go on without the event of this id, which it never gets. `False` unless that is its next."""
        return _blocking.result(_durable_requests.skip_event(self._store, stream, consumer, event))

    def rescan(self, feed: str, consumer: str) -> None:
        """Has a consumer get all keys again. `feed` is `invoices/changes`, or `invoices/changes/lines` for a collection."""
        _blocking.result(_durable_requests.rescan(self._store, feed, consumer))

    @overload
    def registers(self, name: str, of: type[T]) -> Registers[T]: ...
    @overload
    def registers(self, name: str, of: Any = Any) -> Registers[Any]: ...
    def registers(self, name: str, of: Any = Any) -> Registers[Any]:
        """The registers of that name in the durable store, with values of the type `of`, which classes need."""
        return Registers(self, name, of)

    @overload
    def stream(
        self, name: str, of: type[T], *, after: str | None = None, wait: bool = True
    ) -> Reader[StreamEvent[T]]: ...
    @overload
    def stream(
        self, name: str, of: Any = Any, *, after: str | None = None, wait: bool = True
    ) -> Reader[StreamEvent[Any]]: ...
    def stream(
        self, name: str, of: Any = Any, *, after: str | None = None, wait: bool = True
    ) -> Reader[StreamEvent[Any]]:
        """The events of a stream, in order for each key: from the oldest, or `after` an earlier reader's `cursor`.

        It waits for new events, or ends after the stored ones without `wait`. Iterating raises `Gap` if events were dropped
        before they were read, and the same reader then continues.
        """
        return _blocking.reader(self, _durable_requests.stream(self._store, name, of, after, wait))

    def atomically(
        self, parts: Iterable[Part], *, idempotency_key: str | None = None, timeout: float = TIMEOUT
    ) -> list[Any]:
        """Runs the parts of up to 256 different keys as one transaction, and returns their results in order.

        A kind's or the registers' `part` makes them. Raises `Refused` if a handler raises an exception or returns an
        `Err`, or if a register has another version. Nothing is committed then. After any other `CallFailed`,
        `executed` says whether it may have committed. `idempotency_key` is as for a call, and also keeps a refusal.
        """
        return _blocking.result(_durable_requests.atomically(self._store, parts, idempotency_key, timeout))

    def check_deploy(self, program: Program, *, progress: OnProgress | None = None) -> DeployCheck:
        """Reads all stored values of a program's kinds with its classes, and changes nothing. Deploy it if the result `is_clean`.

        The classes, their upgrades and `progress` run in this thread. `progress` gets the result so far, and the number of all keys.
        """
        return _blocking.conclusion(_durable_requests.check_deploy(self._store, program, progress))

    def accept(self, kind: str, id: str) -> None:
        """Accepts a refused change of a kind, although it may lose or hide data. The refusal names both arguments."""
        _blocking.result(_durable_requests.accept(self._store, kind, id))

    def wait_for_store(self, within: float) -> None:
        """Waits until every shard of the durable store accepts calls. Raises `CallTimeout` with the reason."""
        _blocking.result(_durable_requests.wait_for_store(self._store, within))

    def events(self) -> Iterator[Event]:
        """Yields the cluster's events from now on. A node reports its own events, and a client those of one member."""
        return stream(self)

    def close(self, within: float = TIMEOUT) -> None:
        """Closes it gracefully, in at most `within` seconds. Calls in progress raise `CallFailed`."""
        if self._ends.detach():
            self._connection.close(within)

    def __enter__(self: Self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def _send(self, to: To, message: str, value: object, reply: Any, is_cast: bool, timeout: float) -> Any:
        said, threads = (message, _values.dump_message(value)), this_thread.threads
        if threads is None:
            text = self._native.call(to, said, is_cast, timeout)
        else:
            text = threads.wait_for(self._native.call, to, said, is_cast, timeout)
        return _values.answer(text, reply)


class KeyedServer(Methods):
    """The server of one key. `server.put("apple")` is short for `server.call("put", "apple")`."""

    def __init__(self, caller: Caller, to: To) -> None:
        self._caller, self._to = caller, to

    @overload
    def call(self, message: str, value: object = None, *, reply: type[T], timeout: float = TIMEOUT) -> T: ...
    @overload
    def call(self, message: str, value: object = None, *, reply: Any = Any, timeout: float = TIMEOUT) -> Any: ...
    def call(self, message: str, value: object = None, *, reply: Any = Any, timeout: float = TIMEOUT) -> Any:
        """Calls the server, and starts it if necessary. See `Client.call`."""
        return self._caller._send(self._to, message, value, reply, False, timeout)

    def cast(self, message: str, value: object = None, *, timeout: float = TIMEOUT) -> None:
        """Sends a message without a reply, and returns when the server has accepted it."""
        self._caller._send(self._to, message, value, None, True, timeout)


class Client(Caller):
    """A client of a cluster: it calls gen_servers and places keys like a member, but does not join the ring.

    `seeds` are the `host:port` addresses of nodes to fetch the ring from. One is enough, and the others are fallbacks.
    Without a `cookie_file`, the user's own cookie is used. `keys_file` is the file `keys` in a node's data directory:
    it gives the client all of the node's cookies during a rotation. For clusters that use TLS, `tls` is a directory
    with `tls.crt`, `tls.key` and `ca.crt`.

    In a forked child it connects again at its first use, with the same settings and a new id.
    """

    def __init__(
        self,
        seeds: str | Iterable[str],
        *,
        cookie_file: str | os.PathLike[str] | None = None,
        keys_file: str | os.PathLike[str] | None = None,
        tls: str | os.PathLike[str] | None = None,
        ring: str | None = None,
        within: float = TIMEOUT,
    ) -> None:
        if cookie_file is None and keys_file is None:
            _environment.warn_of_ignored_cookie("Client")
        given = settings(cookie_file=cookie_file, keys_file=keys_file, tls=tls, ring=ring)
        connect = functools.partial(_native.Peer.connect, texts(seeds), given, within)
        super().__init__(connect(), connect)

    @classmethod
    def from_env(
        cls: type[AnyClient], seeds: str | Iterable[str] | None = None, *, within: float = TIMEOUT
    ) -> AnyClient:
        """Connects as the command line does, by `CLUSTERLUCK_COOKIE_FILE` or `_COOKIE`, `_TLS` and `_RING`.

        Without `seeds`, it connects to `CLUSTERLUCK_HOSTNAME` and `_NODE_PORT`, by default 127.0.0.1:7022.
        """
        client = cls.__new__(cls)
        connect = functools.partial(_native.Peer.connect, *_environment.client(seeds), within)
        Base.__init__(client, connect(), connect)
        return client
