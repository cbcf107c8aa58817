"""Describes a durable kind for an import, and reads its rows. `import/foreign.rs` has the requests."""

import enum
from collections.abc import Mapping, Sequence
from collections.abc import Set as AbstractSet
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from typing import Any, get_args, get_origin, is_typeddict
from uuid import UUID

from clusterluck import _models, _ordering, _state, _types, _values
from clusterluck._collections import Log
from clusterluck._handlers import Refused
from clusterluck._hosting import HostedKind
from clusterluck._quoting import shorten
from clusterluck._stored import StateClass

_DEPTH_MAX = 16
"""A description of more levels would not fit the reader of its JSON."""

_SCALARS: dict[Any, object] = {
    type(None): "Unit",
    bool: "Bool",
    int: {"Integer": {"min": -(2**127), "max": 2**128 - 1}},
    float: "F64",
    Decimal: "Decimal",
    bytes: "Bytes",
    datetime: {"Time": "LocalOrInstant"},
    date: {"Time": "Date"},
    **dict.fromkeys((str, UUID, time, timedelta), "Text"),
}


def answer(kind: HostedKind, request: dict[str, Any]) -> object:
    """The reply to a request of the store."""
    if "read" in request:
        return [_read(kind.state, **given) for given in request["read"]]
    return _describe(kind, request["describe"])


def _describe(kind: HostedKind, tag: str | None) -> object:
    state = kind.state
    target = {"version": state.version, "is_cast": False, "collections": []}
    if tag is not None:
        method = kind.handlers.methods.get(tag.replace("-", "_").replace(" ", "_"))
        if method is None:
            raise Refused(f"there is no handler `{shorten(tag)}`; the server has: {', '.join(kind.handlers.methods)}")
        arguments = [{"names": [name], "of": _structure(of, ())} for name, of in method.kinds.items()]
        return target | {"structure": {"Struct": arguments}}
    collections = []
    for name, hint in state.collections.items():
        key, value = (_structure(of, ()) for of in _row_types(hint))
        collections.append({"field": name, "is_log": _is_log(hint), "key": key, "value": value})
    return target | {"structure": _structure(state.of, ()), "collections": collections}


def _structure(hint: Any, within: tuple[Any, ...]) -> object:
    """As `Structure` in Rust."""
    members = _types.members(hint)
    if len(members) == 2 and type(None) in members:
        return {"Option": _structure(next(each for each in members if each is not type(None)), within)}
    if len(members) > 1 or members[0] in within or len(within) >= _DEPTH_MAX:
        return "Any"
    of, origin, within = members[0], _types.origin(members[0]), (*within, members[0])
    if not isinstance(origin, type) or issubclass(origin, _values.InRows) or _values.is_named_tuple(origin):
        return "Any"
    if origin in _SCALARS:
        return _SCALARS[origin]
    if issubclass(origin, enum.Enum):
        names = [member.value for member in origin]
        is_text = all(isinstance(name, str) for name in names)
        return {"Enum": [{"names": [name], "of": "Unit"} for name in names]} if is_text else "Any"
    if is_typeddict(origin) or _types.field_names(origin) is not None:
        hints, fields = _types.hints(of), _types.field_names(origin)
        keys = {
            name: [name] if fields is None else _models.keys(origin, name)
            for name in (hints if fields is None else fields)
        }
        return {"Struct": [{"names": each, "of": _structure(hints[name], within)} for name, each in keys.items()]}
    parts = [_structure(part, within) for part in get_args(of) if part is not ...]
    if origin is tuple and parts and ... not in get_args(of):
        return {"Tuple": parts}
    if issubclass(origin, Mapping) and len(parts) == 2:
        return {"Map": parts}
    return {"List": parts[0]} if issubclass(origin, Sequence | AbstractSet) and len(parts) == 1 else "Any"


def _read(of: StateClass, version: int | None, state: str, elements: list[list[str]]) -> object:
    """A state and its rows as a turn would store them, or why they do not fit."""
    place = None
    try:
        stored, rows = _read_state(of, version or of.version, state), []
        for place, (field, key, value) in enumerate(elements):  # noqa: B007 - an error names it
            rows.append(_read_row(of.collections[field], key, value))
    # A `__post_init__` or a validator may raise anything.
    except Exception as error:
        return {"Err": {"element": place, "reason": _reason(error)}}
    return {"Ok": [stored, rows]}


def _read_state(of: StateClass, version: int, text: str) -> str:
    fields = _values.load(text)
    if not isinstance(fields, dict):
        raise ValueError(f"expected the fields of {of.of.__name__}")
    if version > of.version or not all(old in of.upgrades for old in range(version, of.version)):
        raise ValueError(f"`$version`: {of.of.__name__} has version {of.version}, and no upgrade from {version}")
    headers = {name: fields.pop(name, None) or _empty_header(hint) for name, hint in of.collections.items()}
    for name, hint in of.collections.items():
        if not isinstance(headers[name], dict) or headers[name].keys() != _empty_header(hint).keys():
            raise ValueError(f"`{name}`: it is a {_types.origin(hint).__name__}: give its rows with --rows")
    collections = {name: _types.origin(hint)() for name, hint in of.collections.items()}
    fields |= collections
    for old in range(version, of.version):
        fields = collections | of.upgrades[old](fields)
    with _values.strictly():
        server = _values.read(fields, of.of)
    for name in of.indexed:
        _ordering.sortable(getattr(server, name))
    plain = _values.load(_values.dump_with(server, {}, of.collections))
    return _values.dump(({} if of.version == 1 else {"$version": of.version}) | plain | headers)


def _read_row(hint: Any, key: str, value: str) -> list[str]:
    key_type, value_type = _row_types(hint)
    with _values.strictly():
        read_key = _values.read(_values.load(key), key_type, "it.entry")
        read_value = _values.read(_values.load(value), value_type)
    return [_ordering.dump(read_key), _state.dump_row(read_value, value_type, "it")]


def _reason(error: Exception) -> str:
    """The text of an error, with the path of its field where the command line looks for it."""
    text = shorten(str(error))
    path, _, rest = text.partition(" ")
    return f"`{path.removeprefix('it.').rstrip(':')}`: it {rest}" if path.startswith("it.") else text


def _row_types(hint: Any) -> tuple[Any, Any]:
    parts = get_args(hint)
    if _is_log(hint):
        return int, parts[0] if parts else Any
    return (parts[0], parts[1]) if parts else (Any, Any)


def _is_log(hint: Any) -> bool:
    return (get_origin(hint) or hint) is Log


def _empty_header(hint: Any) -> dict[str, object]:
    return {"$log": {"id": 0, "first": 0, "next": 0}} if _is_log(hint) else {"$map": {"id": 0, "len": 0}}
