"""Python objects that handle the messages of gen_servers."""

from collections.abc import Callable
from typing import Any

from clusterluck import _importing, _rewriting, _types, _values
from clusterluck._collections import Rows
from clusterluck._coroutines import Coroutines, NodeClosed
from clusterluck._handlers import Handlers, Refused
from clusterluck._hosting import HostedKind, Turn
from clusterluck._logging import log as _log
from clusterluck._native import Peer, Work
from clusterluck._stored import Stored
from clusterluck._threads import Threads

THREADS_MAX = 64
"""The threads of a node for handlers, besides those that are blocked. Other handlers wait for a thread."""
TEXT_MAX = 4_096
"""How many characters of an exception are sent. An oversized reply would report the call as executed."""


class KeyedKind:
    """Keyed servers of one class, a dataclass or a model: its fields are the state."""

    def __init__(self, of: type, begin: Callable[[str], object] | None) -> None:
        if _types.field_names(of) is None:
            raise TypeError(f"{of.__name__} must be a dataclass or a pydantic model: its fields are the state that moves with a key")
        _values.check(of, of.__name__)
        self.of = of
        self.handlers = Handlers(of)
        self.handlers.methods.pop("merge", None)
        self.begin = begin or (lambda key: of())


class Servers:
    """The objects of one node, and the threads in which they handle messages."""

    def __init__(self, peer: Peer) -> None:
        self.peer = peer
        self.objects: dict[int, tuple[Any, Handlers]] = {}
        self.kinds: dict[str, KeyedKind] = {}
        self.durable_kinds: dict[str, HostedKind] = {}
        self.coroutines = Coroutines()
        self.threads = Threads(
            peer, THREADS_MAX, self.handle, lambda number: self.objects.pop(number, None), self.coroutines.close
        )

    def handle(self, work: Work) -> None:
        """Executes one job. An exception from the application's code becomes the reply."""
        work.begun()
        if work.verb == "log":
            return _log.log(work.server, "%s", work.text)
        try:
            answer = getattr(self, work.verb)(work)
        except Refused as refused:
            return work.refused(_text(refused))
        except NodeClosed:
            return work.failed("its node was closed")
        except BaseException as error:
            _log.exception("a handler of `%s` failed", work.name)
            return work.failed(f"{type(error).__name__}: {_text(error)}")
        try:
            work.done(_values.dump(answer))
        except Exception as error:
            work.unwritable(f"cannot be written in JSON: {type(error).__name__}: {_text(error)}")

    def call(self, work: Work) -> object:
        """A message for an object."""
        server, handlers = self.objects[work.server]
        method, arguments = handlers.read(work.name, work.text or "null")
        return self.coroutines.finish(method.method(server, *arguments))

    def cast(self, work: Work) -> None:
        """A cast."""
        try:
            self.call(work)
        except Refused as refused:
            _log.warning("a cast was dropped: %s", str(refused))

    def begin(self, work: Work) -> None:
        """The server of a key starts: with a new state, or with a state that was handed over."""
        kind = self.kinds[work.name]
        server = kind.begin(work.key) if work.text is None else _values.load(work.text, kind.of)
        self.objects[work.server] = (server, kind.handlers)

    def rest(self, work: Work) -> None:
        """A server exits, after it has handled all accepted messages."""

    def save(self, work: Work) -> object:
        """The state of a server that moves."""
        return _saved(self.objects[work.server][0], work.name)

    def merge(self, work: Work) -> object:
        """Two states of one key, after a partition."""
        of = self.kinds[work.name].of
        one, other = (_values.read(state, of) for state in _values.load(work.text or ""))
        merged = self.coroutines.finish(one.merge(other))
        if not isinstance(merged, of):
            raise TypeError(f"`merge` must return the merged {of.__name__}")
        return _saved(merged, work.name)

    def turn(self, work: Work) -> object:
        """A message for a durable server."""
        stored, tag, text = _values.load(work.text or "")
        turn = Turn(work.key, work.name, self.durable_kinds, lambda: work.is_abandoned)
        rows = self._rows(work, stored)
        try:
            return {"done": self.durable_kinds[work.name].run(turn, stored, rows, tag, text or "null")}
        except Refused:
            raise
        except Exception as error:
            _log.exception("a handler of `%s` failed", work.name)
            return {"raised": f"{type(error).__name__}: {_text(error)}"}

    def rewrite(self, work: Work) -> object:
        """A state of a durable server in its current version, for a migration or a patch."""
        stored, patch = _values.load(work.text or "")
        return _rewriting.rewrite(self.durable_kinds[work.name].state, work.key, stored, self._rows(work, stored), patch)

    def check(self, work: Work) -> None:
        """A cast to a durable server, before it is stored."""
        tag, text = _values.load(work.text or "")
        self.durable_kinds[work.name].handlers.read(tag, text or "null")

    def consume(self, work: Work) -> None:
        """A batch of changes for the consumer of a feed."""
        (field, consumer), batch = _values.load(work.text or "")
        self.durable_kinds[work.name].consume(field, consumer, batch)

    def read_import(self, work: Work) -> object:
        """A request of an import into a durable kind."""
        return _importing.answer(self.durable_kinds[work.name], _values.load(work.text or ""))

    def _rows(self, work: Work, stored: Stored | None) -> Rows:
        return Rows(lambda request: self.peer.rows(work, request), 0 if stored is None else len(stored[2]))


def _saved(state: object, kind: str) -> _values.Encoded:
    """A keyed server's state. A part that changes its class is only logged, because an error would lose the whole state."""
    try:
        return _values.Encoded(_values.dump(state))
    except TypeError as error:
        text = _values.dump_with(state, {}, ())
        _log.error("a state of `%s` is saved with a loss: %s", kind, str(error))
        return _values.Encoded(text)


def _text(error: BaseException) -> str:
    """An exception's message, as valid UTF-8. Raising here would leave its server without a thread permanently."""
    try:
        return str(error)[:TEXT_MAX].encode(errors="backslashreplace").decode()
    except Exception:
        return "(it has no text)"
