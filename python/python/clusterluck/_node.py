"""Members of the ring."""

import contextlib
import dataclasses
import os
import threading
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any, TypeVar, overload

from clusterluck import _environment, _native, _structure
from clusterluck._changes import Feed
from clusterluck._client import Caller, KeyedServer
from clusterluck._durable import Durable
from clusterluck._errors import CallFailed, DeployRefused, Error
from clusterluck._handlers import Handlers
from clusterluck._hosting import HostedKind, Retry, require_positive
from clusterluck._keys import Kind
from clusterluck._peer import TIMEOUT, settings, texts
from clusterluck._servers import KeyedKind, Servers
from clusterluck._signals import GRACE, POLL, check_grace, stop_signals
from clusterluck._stored import StateClass, Upgrade
from clusterluck._tables import Table

T = TypeVar("T")
AnyNode = TypeVar("AnyNode", bound="Node")

COPIES = 3
"""The default replication factor. A quorum remains if one replica fails."""
SHARDS = 16
"""The shards of a new durable store."""
TURN_TIMEOUT = 1_800.0
"""The default time limit of a durable server's handler, in seconds."""
STREAM_BYTES = 16 * 2**20
"""How many bytes of a stream each shard keeps by default."""


class Node(Caller):
    """A member of the ring, with gen_servers that are written in Python.

    It listens at `listen` (`host:port`), and connects to the seed nodes in `meet`. With `within`, it raises `Error`
    unless it reaches a seed in that many seconds. For clusters that use TLS, `tls` is a directory with `tls.crt`,
    `tls.key` and `ca.crt`. The certificate must name `id`.

    Tables need a `data_dir`. `in_memory` allows them without one, and a restart may then lose acknowledged writes.

    `durable` opens the durable store in `data_dir`. It is the id of the store's founder, the same on every node. `shards` and
    the replication factor `copies` apply when the store is founded. `hold_store_version` keeps the store at the version of the
    previous release, so that all nodes can still be rolled back. A store of an earlier version then fails the start.
    `archive` is a folder to which the store is backed up continuously,
    the same on every node. `/mnt/backup?keep=30d` keeps 30 days of history in place of 7.
    """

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
        if durable is None and (shards, copies) != (SHARDS, COPIES):
            raise ValueError("`shards` and `copies` are settings of the durable store: name its founder in `durable`")
        if cookie_file is None:
            _environment.warn_of_ignored_cookie("Node")
        given = settings(
            cookie_file=cookie_file, tls=tls, listen=listen, advertise=advertise, ring=ring, data_dir=data_dir, zone=zone
        )
        given |= settings(hold_store_version="true" if hold_store_version else None, archive=archive)
        given |= settings(in_memory="true" if in_memory else None)
        store = None if durable is None else (durable, shards, copies)
        with _advising_workers():
            self._adopt(_native.Peer.start(id, texts(meet), weight, given, store, within))

    @classmethod
    def from_env(cls: type[AnyNode], *, within: float | None = None) -> AnyNode:
        """Starts a node from the environment variables of `clusterluck start`, such as `CLUSTERLUCK_ID` and `_COOKIE`.

        `run` applies `CLUSTERLUCK_GRACE`, `_LEAVE_ON_EXIT` and `_METRICS_LISTEN`. An `Error` names a wrong variable.
        """
        node = cls.__new__(cls)
        with _advising_workers():
            node._adopt(_native.Peer.start_from(list(os.environ.items()), within))
        return node

    def _adopt(self, peer: _native.Peer) -> None:
        super().__init__(peer)
        self._is_exit = self._is_exporting = False
        self._closed = threading.Event()
        self._servers = Servers(peer)
        self._feeds: list[tuple[str, dict[str, object]]] = []
        """The declared feeds, each with its kind. They outlive a refusal of that kind."""
        self._servers.threads.grow()

    @property
    def address(self) -> str:
        """The address that this node advertises."""
        return self._native.address

    def run(self, within: float | None = None) -> None:
        """Serves until SIGTERM or SIGINT arrives, then closes the node in at most `within` seconds, and returns.

        The node stays a member, and hands the state of its keyed servers to the others first. `run` also returns when another
        thread has closed the node. Call it in the main thread. The default of `within` is `CLUSTERLUCK_GRACE`
        for a node from `from_env`, or else 25.

        All durable kinds must be declared before. A node that is alone raises `DeployRefused` if one seems to be renamed.
        """
        within = self._grace(within)
        with stop_signals() as has_arrived:
            self._confirm()
            self._export()
            while not has_arrived() and not self._closed.wait(POLL):
                pass
            self._is_exit = has_arrived()
            self.close(within)
            self._closed.wait()  # another thread may have begun to close it first

    def _grace(self, within: float | None) -> float:
        within = self._native.grace() if within is None else within
        within = GRACE if within is None else within
        check_grace(within)
        return within

    def _confirm(self) -> None:
        """Only now can the store tell a renamed kind from one that is declared later."""
        with contextlib.suppress(CallFailed):  # another thread has closed the node
            self._await_verdict(is_complete=True)

    def _await_verdict(self, *, is_complete: bool) -> None:
        try:
            self._native.confirm(is_complete)
        except DeployRefused:
            # The store has also withdrawn the new kinds that were still waiting. Each may be declared again.
            for kind in self._servers.durable_kinds.keys() - self._native.durable_kinds():
                del self._servers.durable_kinds[kind]
            raise

    def _export(self) -> None:
        """Serves metrics and probes from now on, so that the node is not ready before its servers have started."""
        if not self._is_exporting:
            self._native.export()
            self._is_exporting = True

    def close(self, within: float = TIMEOUT) -> None:
        """Shuts the node down gracefully, in at most `within` seconds. Calls in progress raise `CallFailed`."""
        if self._ends.detach():
            try:
                self._native.close(within, self._is_exit)
            finally:
                self._closed.set()

    def meet(self, address: str) -> None:
        """Connects to the node at `address` (`host:port`), and merges the two nodes' membership."""
        self._native.meet(address)

    def leave(self) -> None:
        """Leaves the ring permanently, and hands its keys over. A node that is only closed stays a member."""
        self._native.leave()

    def serve(self, name: str, server: object, *, groups: str | Iterable[str] = ()) -> None:
        """Starts a gen_server: the object's public methods answer the calls and casts of their names, one at a time.

        A method with one parameter receives the whole message, and a method with several receives its fields. Types are
        checked. An exception is returned to the caller, and the server continues. It also receives casts to its `groups`.
        A method may be `async def`.
        """
        if isinstance(server, type):
            raise TypeError(f"a server is an object, not a class: write {server.__name__}()")
        number, handlers = self._native.number(), Handlers(type(server))
        # Messages may come as soon as it starts.
        self._servers.objects[number] = (server, handlers)
        self._native.serve(name, number, texts(groups))

    def serve_keyed(self, kind: str, server: type, begin: Callable[[str], object] | None = None) -> Kind[KeyedServer]:
        """Runs a kind of keyed servers: one object of a dataclass or a pydantic model for each key. It moves with the key's owner.

        `begin` creates the object of a new key. By default the class is called without arguments. A method `merge`
        combines two objects after a partition in which both sides ran the key. Every member that may own keys calls this once.
        """
        # A second kind of this name is rejected below, and the first keeps running.
        self._servers.kinds.setdefault(kind, KeyedKind(server, begin))
        self._native.serve_keyed(kind, hasattr(server, "merge"))
        return self.keyed(kind)

    def serve_durable(
        self,
        kind: str,
        server: type,
        begin: Callable[[str], object] | None = None,
        *,
        version: int = 1,
        upgrades: Mapping[int, Upgrade] | None = None,
        delete_after: float | None = None,
        idempotency_ttl: float | None = None,
        turn_timeout: float = TURN_TIMEOUT,
        retry: Retry | None = None,
        indexes: Mapping[str, str | Sequence[str]] | None = None,
        changes: Feed | None = None,
        row_changes: Mapping[str, Feed] | None = None,
    ) -> Durable:
        """Runs a kind of durable servers: one object of a dataclass or a pydantic model for each key, committed with each reply.

        Every node that opens the store calls this once. A node that was started without `durable` opens the store now, and
        founds it only if it has no seed nodes.

        If the class has a `constructor`, a key is absent until that creates it. Otherwise `begin` creates the object of a key that
        has never changed, and by default the class itself does.

        `upgrades[1]` converts the stored fields of version 1 into
        those of version 2, and so on up to `version`. `delete_after` deletes a key that has had no message for that many
        seconds, and has no reminder. `idempotency_ttl` is for how many seconds an idempotency key is remembered: a day by default,
        and at least an hour.

        A turn whose handler runs for `turn_timeout` seconds is rolled back. The wait for a thread does not count. `retry` is the
        policy for reminders and messages whose turn has failed.

        `indexes` has the field of each index by its name, or several fields for a tuple. A key is left out of an index while one
        of those fields is `None`, or is not stored yet.

        `changes` declares a feed with all existing states, and then each change. `row_changes` has such a feed for the rows of a
        `Map` or a `Log`, by its field.

        The store compares the class with those that it has accepted. If this one would lose or hide stored data, a node that is
        alone raises `DeployRefused`. In a cluster the node takes no turns and is not ready, while the others serve.
        """
        require_positive(turn_timeout=turn_timeout)
        policy = None if retry is None else dataclasses.astuple(retry)
        hosted = HostedKind(StateClass(server, begin, version, upgrades or {}), self._servers.coroutines)
        indexed = [hosted.state.index(name, fields) for name, fields in (indexes or {}).items()]
        how: dict[str, object] = {"delete_after": delete_after, "turn_timeout": turn_timeout, "retry": policy}
        how["indexes"] = indexed
        how["idempotency_ttl"] = idempotency_ttl
        how["constructors"] = list(hosted.state.constructors)
        how["class"] = _structure.for_deploy(hosted.state)
        feeds = [] if changes is None else [hosted.add_feed(None, changes)]
        feeds += [hosted.add_feed(field, feed) for field, feed in (row_changes or {}).items()]
        # Messages may come as soon as it is spawned. A second kind of this name is rejected below, and the first keeps running.
        is_first = self._servers.durable_kinds.setdefault(kind, hosted) is hosted
        feeds = [feed for feed in feeds if is_first and (kind, feed) not in self._feeds]
        try:
            self._native.serve_durable(kind, how, feeds)
        except (Error, TypeError, ValueError):
            if is_first:
                del self._servers.durable_kinds[kind]
            raise
        self._feeds += [(kind, feed) for feed in feeds]
        self._await_verdict(is_complete=False)
        return self.durable(kind)

    def retire(self, name: str) -> None:
        """Declares that a kind, such as `"accounts"`, or a field, such as `"customers.fax"`, is gone on purpose.

        The store then does not take a new kind or field for its new name. A nested field also has only its own name after the
        dot. Call it before `serve_durable`. No data is deleted.
        """
        self._native.retire(name)

    def declare_stream(self, name: str, *, limit: int = STREAM_BYTES) -> None:
        """Declares a stream for `Turn.emit`. Each shard keeps its newest events, up to `limit` bytes.

        Every node that opens the store calls this once, before `serve_durable`.
        """
        self._native.declare_stream(name, limit)

    @overload
    def table(self, name: str, of: type[T], *, copies: int = COPIES) -> Table[T]: ...
    @overload
    def table(self, name: str, of: Any = Any, *, copies: int = COPIES) -> Table[Any]: ...
    def table(self, name: str, of: Any = Any, *, copies: int = COPIES) -> Table[Any]:
        """Opens a table: values of the type `of`, replicated on `copies` members.

        Every member that may own keys opens it in the same way, right after it has started. It raises `Error` unless the node
        has a `data_dir`, or `in_memory`.
        """
        return Table(self, self._native.table(name, copies), of)


@contextlib.contextmanager
def _advising_workers() -> Iterator[None]:
    """Each worker of a web server runs the same code, so all but the first find the node's folder or port taken."""
    try:
        yield
    except Error as error:
        if not any(text in str(error) for text in ("is in use by another process", "Address already in use")):
            raise
        raise Error(
            f"{error}. If this is one of several workers, as under gunicorn or uvicorn, "
            "run the node in a process of its own, and give each worker a `Client`"
        ) from None
