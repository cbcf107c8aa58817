"""The common base of clients and nodes."""

import os
import threading
import weakref
from collections.abc import Callable, Iterable
from typing import Literal

from clusterluck._errors import CallFailed, Error
from clusterluck._native import Peer, Store, forked

To = tuple[str, Literal["node", "holder", "keyed"], bytes]

TIMEOUT = 5.0
"""How long a call waits for its reply, in seconds."""
EXIT_WITHIN = 1.0
"""The seconds that an unclosed client or node may take to close when the program exits."""


def place(server: str, node: str | None, key: str | bytes | None) -> To:
    """The destination of a message."""
    if node is not None and key is None:
        return server, "node", node.encode()
    if key is not None and node is None:
        return server, "holder", key.encode() if isinstance(key, str) else key
    raise ValueError(f"give the location of `{server}`: either `node=` or `key=`")


def texts(one_or_more: str | Iterable[str]) -> list[str]:
    """Converts one string or several into a list."""
    return [one_or_more] if isinstance(one_or_more, str) else list(one_or_more)


def settings(**given: str | os.PathLike[str] | None) -> dict[str, str]:
    """The settings that are not `None`, as strings."""
    return {name: os.fspath(value) for name, value in given.items() if value is not None}


class _Process:
    """A fork replaces `current`, because a thread of the parent may have held its lock."""

    current: "_Process"

    def __init__(self) -> None:
        self.lock = threading.RLock()  # a finalizer may run in the thread that holds it


def _after_fork() -> None:
    forked()
    _Process.current = _Process()


_Process.current = _Process()
os.register_at_fork(after_in_child=_after_fork)


class Connection:
    """The peer of this process. With `reconnect`, a forked child replaces its parent's at the first use."""

    def __init__(self, peer: Peer, reconnect: Callable[[], Peer] | None) -> None:
        self._peer, self._reconnect = peer, reconnect
        self._process = _Process.current
        self._is_closed = False

    def peer(self) -> Peer:
        """Raises `CallFailed` if a child cannot connect. The next use tries again."""
        if self._process is not _Process.current and self._reconnect is not None:
            with _Process.current.lock:
                if self._is_closed:
                    raise CallFailed("it is closed", "no")
                if self._process is not _Process.current:
                    try:
                        self._peer = self._reconnect()
                    except Error as error:
                        raise CallFailed(f"cannot reconnect after a fork: {error}", "no") from None
                    self._process = _Process.current
        return self._peer

    def close(self, within: float) -> None:
        """In a child, this leaves the parent's peer open."""
        with _Process.current.lock:
            self._is_closed = True
        self._peer.close(within)


class Base:
    """A client or a node. It is closed when it is garbage-collected, and when the program exits."""

    def __init__(self, peer: Peer, reconnect: Callable[[], Peer] | None = None) -> None:
        self._connection = Connection(peer, reconnect)
        self._ends = weakref.finalize(self, self._connection.close, EXIT_WITHIN)

    @property
    def _native(self) -> Peer:
        """Handles must not keep it, or they would stop working after a fork."""
        return self._connection.peer()

    @property
    def _store(self) -> Store:
        return Store(self._native)

    @property
    def id(self) -> str:
        """Its id in the cluster."""
        return self._native.id

    def members(self) -> dict[str, str]:
        """The members of the ring that own keys, by id, each with its address."""
        return dict(self._native.members())

    def owners(self, key: str | bytes, count: int = 1) -> list[str]:
        """The ids of a key's replicas, the owner first."""
        return self._native.owners(key.encode() if isinstance(key, str) else key, count)
