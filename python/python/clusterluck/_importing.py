"""Describes a durable kind for an import, and reads its stored values. `import/foreign.rs` has the requests."""

import re
from collections.abc import Callable
from typing import Any

from clusterluck import _models, _ordering, _state, _structure, _types, _values
from clusterluck._collections import Log, Map, is_log, row_types
from clusterluck._handlers import Refused
from clusterluck._hosting import HostedKind
from clusterluck._quoting import shorten
from clusterluck._stored import StateClass
from clusterluck._unknown import Unknown

_NANOSECONDS = re.compile(r"\d\d:\d\d\.\d{6}\d*[1-9]")


def answer(kind: HostedKind, request: dict[str, Any]) -> object:
    """The reply to a request of the store."""
    if "read" in request:
        states, is_stored = request["read"]["states"], request["read"]["is_stored"]
        return [_read(kind.state, is_stored, **given) for given in states]
    if "read_rows" in request:
        return _read_rows(kind.state, **request["read_rows"])
    if "read_keys" in request:
        return _read_keys(kind.state, **request["read_keys"])
    return _describe(kind, request["describe"])


def _describe(kind: HostedKind, tag: str | None) -> object:
    state = kind.state
    target = {"version": state.version, "is_cast": False, "collections": []}
    if tag is not None:
        method = kind.handlers.methods.get(tag.replace("-", "_").replace(" ", "_"))
        if method is None:
            raise Refused(f"there is no handler `{shorten(tag)}`; the server has: {', '.join(kind.handlers.methods)}")
        arguments = [{"names": [name], "of": _structure.for_import(of)} for name, of in method.kinds.items()]
        return target | {"structure": {"Struct": arguments}}
    collections = []
    for name, hint in state.collections.items():
        key, value = (_structure.for_import(of) for of in row_types(hint))
        collections.append({"field": name, "is_log": is_log(hint), "key": key, "value": value})
    written = {
        "fields": [_models.keys(state.of, name)[0] for name in state.fields],
        "older": [(version, "Any") for version in state.upgrades],
    }
    return target | {"structure": _structure.for_import(state.of), "collections": collections, "written": written}


def _read(of: StateClass, is_stored: bool, version: int | None, state: str, elements: list[list[str]]) -> object:
    """A state and its rows as a turn would store them, or why they do not fit."""
    place = None
    try:
        stored, rows = _read_state(of, version or of.version, state, is_stored), []
        for place, (field, key, value) in enumerate(elements):  # noqa: B007 - an error names it
            key_type, value_type = row_types(of.collections[field])
            read_key = _read_value(_values.load(key), key_type, "it.entry", False)
            rows.append([_ordering.dump(read_key), _read_row(value, value_type, False)])
    # A `__post_init__` or a validator may raise anything.
    except Exception as error:
        return {"Err": {"element": place, "reason": reason(error)}}
    return {"Ok": [stored, rows]}


def _read_rows(
    of: StateClass, field: str, values: list[str], is_stored: bool, keeps_unknown: bool = False
) -> list[object]:
    """Each value of a collection as a turn would store it, or why it does not fit."""
    if keeps_unknown and field not in of.collections:
        return [{"Ok": value} for value in values]
    _, value_type = _types_of_field(of, field)
    if keeps_unknown:
        return _each(values, lambda value: _rewrite_row(value, value_type))
    return _each(values, lambda value: _read_row(value, value_type, is_stored))


def _read_keys(of: StateClass, field: str, keys: list[str]) -> list[object]:
    """Whether a turn could read each stored key of a map, and would find its row."""
    key_type, _ = _types_of_field(of, field)

    def check(key: str) -> str:
        stored = _values.load(key)
        _ordering.read(stored, key_type)
        _ordering.check_stored(stored, key_type)
        return "null"

    return _each(keys, check)


def _types_of_field(of: StateClass, field: str) -> tuple[Any, Any]:
    if field not in of.collections:
        raise Refused(f"{of.of.__name__} has no collection `{shorten(field)}`")
    return row_types(of.collections[field])


def _each(texts: list[str], read: Callable[[str], str]) -> list[object]:
    replies: list[object] = []
    for text in texts:
        try:
            replies.append({"Ok": read(text)})
        except Exception as error:
            replies.append({"Err": {"element": None, "reason": reason(error)}})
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
        check_times(text, written)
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
        check_times(text, written)
    return written


def _rewrite_row(text: str, of: Any) -> str:
    unknown = Unknown()
    value = unknown.read(_values.load(text), of)
    written = _state.dump_row(value, of, "it")
    return unknown.restore(value) if unknown else written


def check_times(given: str, written: str) -> None:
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


def reason(error: Exception) -> str:
    """The text of an error, with the path of its field where the command line looks for it."""
    text = shorten(str(error) if isinstance(error, ValueError | TypeError) else f"{type(error).__name__}: {error}")
    path, _, rest = text.partition(" ")
    return f"`{path.removeprefix('it.').rstrip(':')}`: it {rest}" if path.startswith("it.") else text


def _empty_header(hint: Any) -> dict[str, object]:
    return {"$log": {"id": 0, "first": 0, "next": 0}} if is_log(hint) else {"$map": {"id": 0, "len": 0}}
