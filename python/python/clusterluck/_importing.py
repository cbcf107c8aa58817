"""Describes a durable kind for an import or an export, and reads its rows. `import/foreign.rs` has the requests."""

import enum
import re
from collections.abc import Mapping, Sequence
from collections.abc import Set as AbstractSet
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from typing import Any, get_args, get_origin, is_typeddict
from uuid import UUID

from clusterluck import _models, _ordering, _state, _types, _values
from clusterluck._collections import Log, Map
from clusterluck._handlers import Refused
from clusterluck._hosting import HostedKind
from clusterluck._quoting import shorten
from clusterluck._stored import StateClass

_DEPTH_MAX = 16
"""A description of more levels would not fit the reader of its JSON."""

_NANOSECONDS = re.compile(r"\d\d:\d\d\.\d{6}\d*[1-9]")

_SCALARS: dict[Any, object] = {
    type(None): "Unit",
    bool: "Bool",
    int: {"Integer": {"min": -(2**127), "max": 2**128 - 1}},
    float: "F64",
    Decimal: "Decimal",
    bytes: {"List": {"Integer": {"min": 0, "max": 255}}},
    datetime: {"Time": "LocalOrInstant"},
    date: {"Time": "Date"},
    **dict.fromkeys((str, UUID, time, timedelta), "Text"),
}

_TIMES_OF_PYDANTIC = {
    "AwareDatetime": "Instant",
    "NaiveDatetime": "Local",
    "PastDatetime": "LocalOrInstant",
    "FutureDatetime": "LocalOrInstant",
    "PastDate": "Date",
    "FutureDate": "Date",
}
"""At run time these classes are no subclasses of `datetime` or `date`."""


def answer(kind: HostedKind, request: dict[str, Any]) -> object:
    """The reply to a request of the store."""
    if "read" in request:
        states, is_stored = request["read"]["states"], request["read"]["is_stored"]
        return [_read(kind.state, is_stored, **given) for given in states]
    if "read_rows" in request:
        return _read_rows(kind.state, **request["read_rows"])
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
    written = {
        "fields": [_models.keys(state.of, name)[0] for name in state.fields],
        "older": [(version, "Any") for version in state.upgrades],
    }
    return target | {"structure": _structure(state.of, ()), "collections": collections, "written": written}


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
    if origin.__module__ == "pydantic.types" and origin.__name__ in _TIMES_OF_PYDANTIC:
        return {"Time": _TIMES_OF_PYDANTIC[origin.__name__]}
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


def _read(of: StateClass, is_stored: bool, version: int | None, state: str, elements: list[list[str]]) -> object:
    """A state and its rows as a turn would store them, or why they do not fit."""
    place = None
    try:
        stored, rows = _read_state(of, version or of.version, state, is_stored), []
        for place, (field, key, value) in enumerate(elements):  # noqa: B007 - an error names it
            key_type, value_type = _row_types(of.collections[field])
            read_key = _read_value(_values.load(key), key_type, "it.entry", False)
            rows.append([_ordering.dump(read_key), _read_row(value, value_type, False)])
    # A `__post_init__` or a validator may raise anything.
    except Exception as error:
        return {"Err": {"element": place, "reason": _reason(error)}}
    return {"Ok": [stored, rows]}


def _read_rows(of: StateClass, field: str, values: list[str], is_stored: bool) -> list[object]:
    """Each value of a collection as a turn would store it, or why it does not fit."""
    if field not in of.collections:
        raise Refused(f"{of.of.__name__} has no collection `{shorten(field)}`")
    _, value_type = _row_types(of.collections[field])
    replies: list[object] = []
    for value in values:
        try:
            replies.append({"Ok": _read_row(value, value_type, is_stored)})
        except Exception as error:
            replies.append({"Err": {"element": None, "reason": _reason(error)}})
    return replies


def _read_state(of: StateClass, version: int, text: str, is_stored: bool) -> str:
    fields = _values.load(text)
    if not isinstance(fields, dict):
        raise ValueError(f"expected the fields of {of.of.__name__}")
    if version > of.version or not all(old in of.upgrades for old in range(version, of.version)):
        raise ValueError(f"`$version`: {of.of.__name__} has version {of.version}, and no upgrade from {version}")
    given = _take_collections(of, fields, is_current=version == of.version)
    for old in range(version, of.version):
        fields = of.upgrades[old](fields)
    # An upgrade that does not mention a collection keeps it.
    left = {name: each for name, (each, _) in given.items() if not any(each is value for value in fields.values())}
    fields, headers = left | fields, {}
    for name, hint in of.collections.items():
        if fields.get(name) is None:
            fields[name] = _types.origin(hint)()
        if not isinstance(fields[name], _types.origin(hint)):
            raise ValueError(f"`{name}`: it is a {_types.origin(hint).__name__}: give its rows with --rows")
        headers[name] = next((header for each, header in given.values() if each is fields[name]), _empty_header(hint))
    if is_stored or version < of.version:
        fields = {name: value for name, value in fields.items() if name in headers or not isinstance(value, Log | Map)}
    server = _read_value(fields, of.of, "it", is_stored)
    for name in () if is_stored else of.indexed:
        _ordering.sortable(getattr(server, name))
    written = _values.dump_with(server, {}, of.collections)
    if not is_stored and version == of.version:
        _check_times(text, written)
    plain = _values.load(written)
    return _values.dump(({} if of.version == 1 else {"$version": of.version}) | plain | headers)


def _take_collections(of: StateClass, fields: dict[str, Any], *, is_current: bool) -> dict[str, tuple[object, object]]:
    """Replaces each header with a collection, so that an upgrade can move it. Returns both by their field."""
    given: dict[str, tuple[object, object]] = {}
    for name, header in fields.items():
        is_data = is_current and name in of.fields and name not in of.collections
        if not is_data and isinstance(header, dict) and header.keys() in ({"$log"}, {"$map"}):
            given[name] = (Log() if "$log" in header else Map(), header)
    fields |= {name: collection for name, (collection, _) in given.items()}
    return given


def _read_row(text: str, of: Any, is_stored: bool) -> str:
    written = _state.dump_row(_read_value(_values.load(text), of, "it", is_stored), of, "it")
    if not is_stored:
        _check_times(text, written)
    return written


def _check_times(given: str, written: str) -> None:
    """Python's times have microseconds, and reading one cuts off further digits. A text keeps them."""
    for time_of_day in _NANOSECONDS.findall(given):
        if time_of_day not in written:
            fields = _values.load(given)
            names = [name for name in fields if time_of_day in str(fields[name])] if isinstance(fields, dict) else []
            raise ValueError(f"{'.'.join(['it', *names[:1]])} has digits below a microsecond, which Python would lose")


def _read_value(plain: Any, of: Any, at: str, is_stored: bool) -> Any:
    """Only a stored value may have fields that its class lacks."""
    if is_stored:
        return _values.read_partly(plain, of, at)[0]
    with _values.strictly():
        return _values.read(plain, of, at)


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
