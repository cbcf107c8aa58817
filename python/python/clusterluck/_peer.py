"""The common base of clients and nodes."""

import os
import weakref
from collections.abc import Iterable
from typing import Literal

from clusterluck import _native

os.register_at_fork(after_in_child=_native.forked)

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


class Base:
    """A client or a node. It is closed when it is garbage-collected, and when the program exits."""

    def __init__(self, peer: _native.Peer) -> None:
        self._native = peer
        self._ends = weakref.finalize(self, peer.close, EXIT_WITHIN)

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
