"""The check of a new program against the stored data, and the result of a migration."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

from clusterluck import _importing, _native, _structure, _values
from clusterluck._coroutines import Coroutines
from clusterluck._handlers import Refused
from clusterluck._hosting import HostedKind
from clusterluck._stored import StateClass, Upgrade


class Program:
    """The durable kinds of a program that is not deployed yet, for `check_deploy`.

    Its methods are those of `Node`, so that one function can declare the kinds to both.
    """

    def __init__(self) -> None:
        self._kinds: dict[str, HostedKind] = {}
        self._retired: list[str] = []

    def serve_durable(
        self,
        kind: str,
        server: type,
        begin: Callable[[str], object] | None = None,
        *,
        version: int = 1,
        upgrades: Mapping[int, Upgrade] | None = None,
        **settings: object,
    ) -> None:
        """Declares a kind, as `Node.serve_durable`. Nothing runs, and the other settings are ignored."""
        if kind in self._kinds:
            raise ValueError(f"the kind `{kind}` is already declared")
        self._kinds[kind] = HostedKind(StateClass(server, begin, version, upgrades or {}), Coroutines())

    def retire(self, name: str) -> None:
        """Declares that a kind or a field is gone on purpose, as `Node.retire`."""
        self._retired.append(name)


@dataclass(frozen=True)
class DeployCheck:
    """How a program reads the stored data. `str` gives a report for people."""

    is_clean: bool
    """Whether the program would start, read every value whole, and hide no field behind a new name."""
    values: int
    """The states, rows, keys of maps, reminders and waiting messages that were read."""
    unreadable: int
    """Those that do not fit their new type."""
    losing: int
    """Those with a stored field that their class lacks."""
    renamed: int
    """Those among the losing values that also lack a field of their class, as after a rename."""
    shortened: int
    """Those with a list that would lose elements at their next write, as in a set."""
    examples: list[str]
    """A few of those values, each with its key and the reason."""
    refusals: list[str]
    """The changes for which a node would refuse to start the program."""
    _report: str = field(repr=False)

    def __str__(self) -> str:
        return self._report


OnProgress = Callable[[DeployCheck, int], object]
"""Receives the result so far, and the number of keys of all checked kinds."""


@dataclass(frozen=True)
class Migration:
    """The keys of a kind by version, and what a migration has done. Its counts restart with a shard's leader."""

    keys: int
    """The keys that were read."""
    converted: int
    """The states that were rewritten."""
    rows: int
    """The rows of collections that were rewritten."""
    failed: int
    """The keys that do not fit the current class."""
    failures: dict[str, str]
    """The reasons of a few of those, by key."""
    versions: dict[int, int]
    """The keys by the version in which they were found, before any conversion."""
    is_done: bool
    """Whether all keys were read."""
    is_current: bool
    """Whether the store has only the current class, so that upgrades and aliases can be removed."""


class Checking:
    """A running check. Its caller's thread reads the values, because a client has no threads for handlers."""

    def __init__(self, store: _native.Store, program: Program, progress: OnProgress | None) -> None:
        self._kinds, self._progress = dict(program._kinds), progress
        described = [(name, _structure.for_deploy(kind.state)) for name, kind in self._kinds.items()]
        self._check = store.check_deploy(described, program._retired)

    def next(self) -> _native.Job:
        return self._check.next()

    def handle(self, text: str) -> DeployCheck | None:
        match _values.load(text):
            case ["done", report]:
                return DeployCheck(**report)
            case ["progress", report, keys_total]:
                if self._progress is not None:
                    self._progress(DeployCheck(**report), keys_total)
            case [verb, kind, request]:
                try:
                    self._check.answer(_values.dump(_answer(self._kinds[kind], verb, request)))
                except Refused as refused:
                    self._check.refuse(str(refused))
        return None


def _answer(kind: HostedKind, verb: str, request: str) -> object:
    if verb == "read_import":
        return _importing.answer(kind, _values.load(request))
    tag, text = _values.load(request)
    kind.handlers.read(tag, text or "null")
    return None
