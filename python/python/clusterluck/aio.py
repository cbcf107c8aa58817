"""Clients and nodes for asyncio: any number of calls at once, in one thread."""

import asyncio
import itertools
import os
from collections.abc import AsyncIterator, Callable, Iterable
from types import TracebackType
from typing import Any, Generic, TypeVar, overload

from clusterluck import _awaiting, _client, _durable_requests, _native, _node, _tables, _values
from clusterluck._aio_durable import Durable as Durable
from clusterluck._aio_durable import DurableServer as DurableServer
from clusterluck._aio_durable import Registers as Registers
from clusterluck._aio_workflows import Run as Run
from clusterluck._aio_queues import Queue as Queue
from clusterluck._aio_workflows import Selection as Selection
from clusterluck._aio_workflows import Workflows as Workflows
from clusterluck._changes import AsyncChangeReader as AsyncChangeReader
from clusterluck._deploys import DeployCheck, OnProgress, Program
from clusterluck._errors import CallFailed, Error
from clusterluck._events import Event, events
from clusterluck._keys import Kind, Methods
from clusterluck._node import COPIES, SHARDS
from clusterluck._peer import TIMEOUT, To, place
from clusterluck._reading import AsyncQuery as AsyncQuery
from clusterluck._reading import AsyncReader as AsyncReader
from clusterluck._reading import StreamEvent
from clusterluck._signals import POLL, stop_signals
from clusterluck._tables import Found, Key
from clusterluck._transactions import Part

T = TypeVar("T")
Self = TypeVar("Self", bound="Caller")
AnyClient = TypeVar("AnyClient", bound="Client")
AnyNode = TypeVar("AnyNode", bound="Node")
_Waiting = dict[int, "asyncio.Future[str]"]


class Caller:
    """The calling interface of clients and nodes, for one event loop."""

    def __init__(self, start: Callable[[], _client.Caller]) -> None:
        self._start = start
        self._base: _client.Caller | None = None
        self._loop: asyncio.AbstractEventLoop | None = None
        self._numbers = itertools.count(1)
        self._waiting: _Waiting = {}
        self._is_closed = False

    async def __aenter__(self: Self) -> Self:
        if self._base is not None:
            raise Error("it is already open: create a new one")
        self._base, self._loop = await asyncio.to_thread(self._start), asyncio.get_running_loop()
        peer = self._base._native
        self._loop.add_reader(peer.bell, _settle, peer, self._waiting)
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.close()

    async def close(self, within: float = TIMEOUT) -> None:
        """Closes it gracefully, in at most `within` seconds. Calls in progress raise `CallFailed`."""
        if self._base is None or self._is_closed:
            return
        self._is_closed = True
        asyncio.get_running_loop().remove_reader(self._base._native.bell)
        for future in self._waiting.values():
            if not future.done():
                future.set_exception(CallFailed("it was closed mid-call", "maybe"))
        self._waiting.clear()
        await asyncio.to_thread(self._base.close, within)

    def members(self) -> dict[str, str]:
        """The members of the ring that own keys, by id, each with its address."""
        return self._open().members()

    def owners(self, key: str | bytes, count: int = 1) -> list[str]:
        """The ids of a key's replicas, the owner first."""
        return self._open().owners(key, count)

    @overload
    async def call(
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
    async def call(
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
    async def call(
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
        """Calls a gen_server, and returns its reply. As `clusterluck.Client.call`."""
        return await self._send(place(server, node, key), message, value, reply, False, timeout)

    async def cast(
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
        await self._send(place(server, node, key), message, value, None, True, timeout)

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
        return Durable(self._store(), self._wait, kind)

    @overload
    def workflows(self, kind: str, of: type[T]) -> Workflows[T]: ...
    @overload
    def workflows(self, kind: str, of: Any = Any) -> Workflows[Any]: ...
    def workflows(self, kind: str, of: Any = Any) -> Workflows[Any]:
        """A kind of workflows that Rust members have declared, with results of the type `of`."""
        return Workflows(_native.Runs(self._open()._native, kind), self._wait, of)

    def queue(self, name: str) -> Queue:
        """A queue of workflows that Rust members declare."""
        return Queue(_native.Queue(self._open()._native, name), self._wait)

    async def skip_event(self, stream: str, consumer: str, event: str) -> bool:
        """Lets a consumer go on without the event of this id, which it never gets. `False` unless that is its next."""
        return await _awaiting.result(self._wait, _durable_requests.skip_event(self._store(), stream, consumer, event))

    async def rescan(self, feed: str, consumer: str) -> None:
        """Has the consumer of a feed get all keys again. As `clusterluck.Client.rescan`."""
        await _awaiting.result(self._wait, _durable_requests.rescan(self._store(), feed, consumer))

    @overload
    def registers(self, name: str, of: type[T]) -> Registers[T]: ...
    @overload
    def registers(self, name: str, of: Any = Any) -> Registers[Any]: ...
    def registers(self, name: str, of: Any = Any) -> Registers[Any]:
        """The registers of that name in the durable store, with values of the type `of`, which classes need."""
        return Registers(self._store(), self._wait, name, of)

    @overload
    def stream(
        self, name: str, of: type[T], *, after: str | None = None, wait: bool = True
    ) -> AsyncReader[StreamEvent[T]]: ...
    @overload
    def stream(
        self, name: str, of: Any = Any, *, after: str | None = None, wait: bool = True
    ) -> AsyncReader[StreamEvent[Any]]: ...
    def stream(
        self, name: str, of: Any = Any, *, after: str | None = None, wait: bool = True
    ) -> AsyncReader[StreamEvent[Any]]:
        """The events of a stream, for `async for`. As `clusterluck.Client.stream`."""
        return _awaiting.reader(self._wait, _durable_requests.stream(self._store(), name, of, after, wait))

    async def atomically(
        self, parts: Iterable[Part], *, idempotency_key: str | None = None, timeout: float = TIMEOUT
    ) -> list[Any]:
        """As `clusterluck.Client.atomically`. A cancelled transaction may still commit, once."""
        request = _durable_requests.atomically(self._store(), parts, idempotency_key, timeout)
        return await _awaiting.result(self._wait, request)

    async def check_deploy(self, program: Program, *, progress: OnProgress | None = None) -> DeployCheck:
        """As `clusterluck.Client.check_deploy`. The classes read the values in this event loop, one batch at a time."""
        return await _awaiting.conclusion(self._wait, _durable_requests.check_deploy(self._store(), program, progress))

    async def accept(self, kind: str, id: str) -> None:
        """Accepts a refused change of a kind, although it may lose or hide data. The refusal names both arguments."""
        await _awaiting.result(self._wait, _durable_requests.accept(self._store(), kind, id))

    async def wait_for_store(self, within: float) -> None:
        """Waits until every shard of the durable store accepts calls. Raises `CallTimeout` with the reason."""
        await _awaiting.result(self._wait, _durable_requests.wait_for_store(self._store(), within))

    async def events(self) -> AsyncIterator[Event]:
        """Yields the cluster's events as a member reports them, starting at the first iteration."""
        watcher = _native.Watcher(self._open()._native)
        while True:
            for event in events(await self._wait(watcher.begin)):
                yield event

    async def _send(self, to: To, message: str, value: object, reply: Any, is_cast: bool, timeout: float) -> Any:
        begin, said = self._open()._native.begin, (message, _values.dump_message(value))
        text = await self._wait(lambda number: begin(number, to, said, is_cast, timeout))
        return _values.answer(text, reply)

    async def _wait(self, begin: Callable[[int], _native.UnderWay]) -> str:
        loop = asyncio.get_running_loop()
        if loop is not self._loop:
            raise Error("it belongs to another event loop: create a new one in this loop")
        if self._is_closed:  # the extension may still be open, but nothing would receive its answer
            raise CallFailed("it is closed", "no")
        number = next(self._numbers)
        future: asyncio.Future[str] = loop.create_future()
        under_way = begin(number)
        self._waiting[number] = future
        try:
            return await future
        except asyncio.CancelledError:
            under_way.cancel()
            raise
        finally:
            self._waiting.pop(number, None)

    def _store(self) -> _native.Store:
        return _native.Store(self._open()._native)

    def _open(self) -> _client.Caller:
        if self._base is None:
            raise Error("it is not open: use `async with`")
        return self._base


class Client(Caller):
    """A client of a cluster, as `clusterluck.Client`, for one event loop: `async with aio.Client(…) as luck`."""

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
        super().__init__(
            lambda: _client.Client(
                seeds, cookie_file=cookie_file, keys_file=keys_file, tls=tls, ring=ring, within=within
            )
        )

    @classmethod
    def from_env(
        cls: type[AnyClient], seeds: str | Iterable[str] | None = None, *, within: float = TIMEOUT
    ) -> AnyClient:
        """As `clusterluck.Client.from_env`: `async with aio.Client.from_env() as luck`."""
        client = cls.__new__(cls)
        Caller.__init__(client, lambda: _client.Client.from_env(seeds, within=within))
        return client


class Node(Caller):
    """A member of the ring, as `clusterluck.Node`, for one event loop: `async with aio.Node(…) as node`."""

    def __init__(
        self,
        id: str,
        *,
        listen: str = "127.0.0.1:0",
        advertise: str | None = None,
        meet: str | Iterable[str] = (),
        cookie_file: str | os.PathLike[str] | None = None,
        tls: str | os.PathLike[str] | None = None,
        ring: str | None = None,
        data_dir: str | os.PathLike[str] | None = None,
        in_memory: bool = False,
        weight: int | None = None,
        zone: str | None = None,
        durable: str | None = None,
        shards: int = SHARDS,
        copies: int = COPIES,
        hold_store_version: bool = False,
        archive: str | os.PathLike[str] | None = None,
        within: float | None = None,
    ) -> None:
        super().__init__(
            lambda: _node.Node(
                id,
                listen=listen,
                advertise=advertise,
                meet=meet,
                cookie_file=cookie_file,
                tls=tls,
                ring=ring,
                data_dir=data_dir,
                in_memory=in_memory,
                weight=weight,
                zone=zone,
                durable=durable,
                shards=shards,
                copies=copies,
                hold_store_version=hold_store_version,
                archive=archive,
                within=within,
            )
        )

    @classmethod
    def from_env(cls: type[AnyNode], *, within: float | None = None) -> AnyNode:
        """As `clusterluck.Node.from_env`: `async with aio.Node.from_env() as node`."""
        node = cls.__new__(cls)
        Caller.__init__(node, lambda: _node.Node.from_env(within=within))
        return node

    async def __aenter__(self: AnyNode) -> AnyNode:
        await super().__aenter__()
        self.node._servers.coroutines.loop = self._loop
        return self

    @property
    def node(self) -> _node.Node:
        """The underlying node, for `serve`, `meet` and `leave`. Its methods block the event loop."""
        node = self._open()
        assert isinstance(node, _node.Node)
        return node

    async def run(self, within: float | None = None) -> None:
        """Serves until SIGTERM or SIGINT arrives, then closes the node. As `clusterluck.Node.run`."""
        node = self.node
        within = node._grace(within)
        with stop_signals() as has_arrived:
            await asyncio.to_thread(node._confirm)
            node._export()
            while not has_arrived() and not node._closed.is_set():
                await asyncio.sleep(POLL)
            node._is_exit = has_arrived()
            await self.close(within)

    @overload
    async def table(self, name: str, of: type[T], *, copies: int = COPIES) -> "Table[T]": ...
    @overload
    async def table(self, name: str, of: Any = Any, *, copies: int = COPIES) -> "Table[Any]": ...
    async def table(self, name: str, of: Any = Any, *, copies: int = COPIES) -> "Table[Any]":
        """Opens a table. As `clusterluck.Node.table`."""
        return Table(self, await asyncio.to_thread(self.node._native.table, name, copies), of)


class Table(Generic[T]):
    """A replicated table with values of one type. See `clusterluck.Node.table`."""

    def __init__(self, node: Node, native: _native.Table, of: Any) -> None:
        self._node, self._native, self._of = node, native, of

    async def get(self, key: Key, *, timeout: float = TIMEOUT) -> T | None:
        """The value of a key, or `None`."""
        wanted = _tables.getting(key, timeout)
        text = await self._node._wait(lambda number: self._native.begin(number, wanted))
        found: T | None = _tables.value(text, self._of)
        return found

    async def set(self, key: Key, value: T, *, expires: float | None = None, timeout: float = TIMEOUT) -> None:
        """Sets a key to a value, with a TTL of `expires` seconds."""
        wanted = _tables.setting(key, value, self._of, expires, timeout)
        await self._node._wait(lambda number: self._native.begin(number, wanted))

    async def remove(self, key: Key, *, timeout: float = TIMEOUT) -> None:
        """Removes a row with its fields, or one field."""
        wanted = _tables.removing(key, timeout)
        await self._node._wait(lambda number: self._native.begin(number, wanted))

    async def scan(self) -> AsyncIterator[tuple[Found, T]]:
        """All keys with their values, in no order."""
        pages = self._native.scan()
        while found := _tables.page(await self._node._wait(pages.begin), self._of):
            for entry in found:
                yield entry


class KeyedServer(Methods):
    """The server of one key. `server.put("apple")` is short for `server.call("put", "apple")`."""

    def __init__(self, caller: Caller, to: To) -> None:
        self._caller, self._to = caller, to

    @overload
    async def call(self, message: str, value: object = None, *, reply: type[T], timeout: float = TIMEOUT) -> T: ...
    @overload
    async def call(self, message: str, value: object = None, *, reply: Any = Any, timeout: float = TIMEOUT) -> Any: ...
    async def call(self, message: str, value: object = None, *, reply: Any = Any, timeout: float = TIMEOUT) -> Any:
        """Calls the server, and starts it if necessary. See `Client.call`."""
        return await self._caller._send(self._to, message, value, reply, False, timeout)

    async def cast(self, message: str, value: object = None, *, timeout: float = TIMEOUT) -> None:
        """Sends a message without a reply, and returns when the server has accepted it."""
        await self._caller._send(self._to, message, value, None, True, timeout)


def _settle(peer: _native.Peer, waiting: _Waiting) -> None:
    """Delivers the completed results. It runs in the event loop."""
    for number, text, error in peer.finished():
        future = waiting.get(number)
        if future is None or future.done():
            continue
        if error is not None:
            future.set_exception(error)
        elif text is not None:
            future.set_result(text)
