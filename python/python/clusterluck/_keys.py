"""The calling syntax that keyed and durable servers share: `counters["ada"].add(2)`."""

from collections.abc import Callable
from typing import Any, Generic, TypeVar

from clusterluck._handlers import encode_arguments

Server = TypeVar("Server")


class Methods:
    """Turns each unknown attribute into a call of the message with that name."""

    call: Callable[..., Any]

    def __getattr__(self, message: str) -> Callable[..., Any]:
        # Tools probe for attributes such as `__deepcopy__`, and no private method is a handler.
        if message.startswith("_"):
            raise AttributeError(message)

        def call(*by_position: object, **by_name: object) -> Any:
            return self.call(message, encode_arguments(message, by_position, by_name))

        return call


class Kind(Generic[Server]):
    """A kind of servers, with one server for each key: `kind[key]`."""

    # Python would otherwise iterate by asking for the keys 0, 1, 2.
    __iter__ = None

    def __init__(self, server: Callable[[str], Server]) -> None:
        self._server = server

    def __getitem__(self, key: str) -> Server:
        """The server of a key. Nothing is sent."""
        if not isinstance(key, str):
            raise TypeError(f"a key is a str, not {type(key).__name__}")
        return self._server(key)
