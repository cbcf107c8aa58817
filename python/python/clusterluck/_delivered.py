"""Converts the states and rows that a feed delivers into their types. `src/changes.rs` writes their plain data."""

from collections.abc import Callable, Mapping
from typing import Any, TypeVar, get_args

from clusterluck import _native, _ordering, _types, _values
from clusterluck._changes import Decode, RowChange, RowRemoved, RowsDropped, RowSet
from clusterluck._collections import Log, Rows, running
from clusterluck._errors import Error
from clusterluck._handlers import Refused
from clusterluck._stored import Loaded, Slots, StateClass, Upgrade, collection_in

T = TypeVar("T")

Extents = dict[str, tuple[str, int, int]]
"""A state's collections by field: `log` or `map`, the number of the first row, and the number after the last."""


def states(of: Any, version: int, upgrades: Mapping[int, Upgrade] | None) -> Decode:
    """Decodes states as any type. Only a dataclass or a model can have versions."""
    if _types.field_names(of) is None and version == 1 and not upgrades:
        return lambda key, state: _plain_state(of, *state)
    return states_of(StateClass(of, None, version, upgrades or {}))


def states_of(of: StateClass) -> Decode:
    """Decodes states as a turn does, with the upgrades of their class."""

    def decode(key: str, state: tuple[int, str, Extents]) -> object:
        version, text, extents = state
        try:
            return _with_lengths(extents, lambda slots, rows: Loaded(of, key, (version, text, slots), rows).server)
        except Refused as refused:
            raise ValueError(str(refused)) from None
        except Exception as error:  # of an upgrade, or of the class's own code
            raise ValueError(f"{type(error).__name__}: {error}") from error

    return decode


def rows(keys: Any, values: Any) -> Decode:
    """Decodes the changes of a collection."""

    def decode(_: str, change: list[Any]) -> RowChange[Any, Any]:
        action, key, *value = change
        if action == "dropped":
            return RowsDropped(key)
        if action == "removed":
            return RowRemoved(_ordering.read(key, keys))
        return RowSet(_ordering.read(key, keys), _values.read_partly(value[0], values, f"the row {key!r}")[0])

    return decode


def rows_of(of: StateClass, field: str) -> Decode:
    """Decodes the changes of a collection as the types of its field. Raises `ValueError` if it is no collection."""
    if field not in of.collections:
        raise ValueError(f"`row_changes` has the field `{field}`: expected some of {list(of.collections)}")
    hint = of.collections[field]
    types = get_args(hint) or (Any, Any)
    return rows(int if _types.origin(hint) is Log else types[0], types[-1])


def _plain_state(of: Any, version: int, text: str, extents: Extents) -> object:
    plain = _values.load(text)
    if extents:
        plain |= _with_lengths(extents, lambda slots, _: {name: collection_in(*slot) for name, slot in slots.items()})
    if version != 1:
        plain["$version"] = version
    return _values.read(plain, of, "the state")


def _with_lengths(extents: Extents, load: Callable[[Slots, Rows], T]) -> T:
    """Loads a state whose stored collections know only their lengths. Those that an upgrade creates are in memory."""
    stored, memory = list(extents.values()), _native.Memory()

    def execute(request: str) -> str:
        slot, _, operation = _values.load(request)
        if slot >= len(stored):
            return memory.execute(request)
        _, first, end = stored[slot]
        if operation not in ("len", "numbers"):
            raise Error("a collection in a feed's state has only its length: `row_changes` has its rows")
        return _values.dump(end - first if operation == "len" else [first, end])

    slots = {name: (slot, shape) for slot, (name, (shape, _, _)) in enumerate(extents.items())}
    rows = Rows(execute, len(stored))
    outer = running.set(rows)
    try:
        return load(slots, rows)
    finally:
        running.reset(outer)
