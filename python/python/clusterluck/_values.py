"""Python values as JSON, the way serde writes the types of Rust."""

import contextlib
import dataclasses
import enum
import functools
import json
import threading
import types
from collections import Counter
from collections.abc import Callable, Collection, Iterator
from decimal import Decimal
from typing import Any, Literal, Union, get_args, get_origin, is_typeddict

from clusterluck import _classes, _equality, _models, _numbers, _scalars, _spellings, _types
from clusterluck._errors import CallFailed
from clusterluck._models import UnknownFields
from clusterluck._quoting import quote, refuse, shorten


class Encoded(str):
    """A whole message that is JSON already."""


class InRows:
    """A `Log` or a `Map`. It is stored apart from its state, and has no JSON form."""

    @classmethod
    def __get_pydantic_core_schema__(cls, source: object, handler: object) -> dict[str, object]:
        """Lets a model have such a field."""
        return {"type": "is-instance", "cls": cls}


class _Reading(threading.local):
    unknown: UnknownFields | None = None
    is_strict = False
    preferred: type | None = None
    """The member that a union tries first."""


_reading = _Reading()
_ONLY_A_FIELD = "can only be a field of a durable server's own class"

STRICT = "\t \t"
"""White space after a message, as `JsonRequest::STRICT` in Rust: its server rejects a field that it would ignore."""
_STRICT_FROM_PYTHON = "\t\r\t" + STRICT


def dump(value: object, marker: str = "") -> str:
    """The value in JSON. Raises `TypeError` or `ValueError` if it has no JSON form, or an object would come back changed.

    `marker` is appended if it has an object of a subclass whose declared type only the reader knows.
    """
    if type(value) is Encoded:
        return str(value)
    try:
        return _encode_data(value)
    except TypeError:
        pass  # it has objects, or keys that are no strings or numbers
    text = dump_unchecked(value)
    objects = list(_classes.outermost(value))
    _check_objects([each for each in objects if not _types.is_model(type(each))])  # `_plain` has checked the models
    return text + marker if any(map(_classes.is_derived, objects)) else text


def dump_unchecked(value: object) -> str:
    """Like `dump`, for a value that was just read. Only its models are checked."""
    try:
        return _encode(value)
    except TypeError:
        pass  # the encoder knows only strings and numbers as keys
    return _dump_by(_plain, value)


def dump_message(value: object) -> str:
    """Like `dump`. A server that would read a subclass as its base, and so lose a field, rejects the message."""
    return dump(value, _STRICT_FROM_PYTHON)


def dump_as(value: object, kind: Any, *, is_sent: bool = False) -> str:
    """Like `dump`. It also raises `TypeError` unless the value comes back equal when it is read as that type."""
    text = dump(value)
    if kind is not Any:
        try:
            reloaded = load(text, kind)
        except ValueError as error:
            raise TypeError(f"the value could not be read back as its type: {error}") from None
        _compare(value, reloaded, (text, kind), "the value", _SENT if is_sent else _STORED)
    return text


def _compare(live: object, reloaded: object, read_from: tuple[str, Any], at: str, place: _equality.Place) -> list[Any]:
    """Raises `TypeError` if a value has changed. Returns its objects that were read without a type."""
    untyped = _classes.compare(live, reloaded, at)
    _check_members(live, reloaded, *read_from)
    _equality.compare(live, reloaded, at, place)
    return untyped


def _check_members(value: object, reloaded: object, text: str, kind: Any) -> None:
    """Raises `TypeError` if a union has a member for a scalar, but an earlier member has taken it."""
    if value == reloaded:
        return
    kept = Counter(_classes.scalar_types(reloaded))
    for lost in (Counter(_classes.scalar_types(value)) - kept).keys() - {int}:  # it equals its float
        outer, _reading.preferred = _reading.preferred, lost
        try:
            again = load(text, kind)
        finally:
            _reading.preferred = outer
        if Counter(_classes.scalar_types(again))[lost] > kept[lost]:
            name = lost.__name__
            raise TypeError(f"a {name} would be read as an earlier member of its union: declare {name} first")


def _check_objects(objects: list[Any]) -> None:
    """Raises `TypeError` if an object would come back changed when it is read as its own class."""
    for each in objects:
        kind, text = getattr(each, "__orig_class__", type(each)), dump_unchecked(each)
        try:
            reloaded = load(text, kind)
        except Exception:
            continue  # no reader can use this class, so none gets a changed value from it
        if each != reloaded or dump_unchecked(reloaded) != text:  # most objects are equal, and this is faster
            _check_objects(_compare(each, reloaded, (text, kind), type(each).__name__, _SENT))


def _compare_classes(live: object, reloaded: object) -> None:
    _check_objects(_classes.compare(live, reloaded, type(live).__name__))


def dump_with(value: object, unknown: UnknownFields, without: Collection[str]) -> str:
    """Like `dump`, with the unknown fields of its objects, and without some fields of the outermost.

    It leaves the check of classes to its caller.
    """

    def plain(each: object) -> object:
        if _types.is_model(type(each)):
            return _models.write(each, unknown, without if each is value else ())
        fields = _plain(each)
        if isinstance(fields, dict) and each is value:
            fields = {name: field for name, field in fields.items() if name not in without}
        return fields | unknown[id(each)][1] if isinstance(fields, dict) and id(each) in unknown else fields

    try:
        return _encoder(plain)(value)
    except TypeError:
        pass  # as in `dump`
    return _dump_by(plain, value)


def _dump_by(plain: Callable[[object], object], value: object) -> str:
    return _encoder(lambda each: _with_plain_keys(plain(each)))(_with_plain_keys(value))


def _with_plain_keys(value: object) -> object:
    if isinstance(value, list | tuple):
        return [_with_plain_keys(each) for each in value]
    if not isinstance(value, dict):
        return value
    converted = {_plain_key(key): _with_plain_keys(each) for key, each in value.items()}
    if len(converted) < len(value):
        raise ValueError("two keys of a dictionary are the same in JSON")
    return converted


def _plain_key(key: object) -> object:
    return _plain_key(key.value) if isinstance(key, enum.Enum) else _scalars.write(key) or key


def _plain(value: object) -> object:
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return {field.name: getattr(value, field.name) for field in dataclasses.fields(value)}
    if isinstance(value, bytes | bytearray | memoryview):
        return list(value)
    if isinstance(value, enum.Enum):
        return value.value
    if isinstance(value, set | frozenset):
        return list(value)
    if (text := _scalars.write(value)) is not None:
        return text
    if _types.is_model(type(value)):
        return _models.write(value, {}, compare=_compare_classes)
    if isinstance(value, InRows):
        raise TypeError(f"a {type(value).__name__} {_ONLY_A_FIELD}: send or store its rows instead")
    raise TypeError(f"a {type(value).__name__} cannot be written in JSON: make it a dataclass, or plain data")


def _plain_unless_object(value: object) -> object:
    if _classes.is_record(value):
        raise TypeError
    return _plain(value)


def _without_duplicates(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    fields = dict(pairs)
    if len(fields) < len(pairs):
        ((name, _),) = Counter(name for name, _ in pairs).most_common(1)
        raise ValueError(f"duplicate field `{shorten(name)}`")
    return fields


def _encoder(plain: Callable[[object], object]) -> Callable[[object], str]:
    return json.JSONEncoder(default=plain, allow_nan=False, ensure_ascii=False, separators=(",", ":")).encode


# `json.dumps` makes an encoder each time, and `json.loads` looks for white space. Both take longer than a short message.
_encode, _encode_data = _encoder(_plain), _encoder(_plain_unless_object)
_STORED, _SENT = _equality.Place(dump_unchecked), _equality.Place(dump_unchecked, is_sent=True)
_decode = json.JSONDecoder(parse_float=_numbers.parse).raw_decode
_messages = json.JSONDecoder(parse_float=_numbers.parse, object_pairs_hook=_without_duplicates)


def load(text: str, kind: Any = Any) -> Any:
    """The value of that type. Raises `ValueError` if it has another type."""
    try:
        plain, end = _decode(text)
    except ValueError:
        end = -1
    if end != len(text):
        plain = json.loads(text, parse_float=_numbers.parse)  # a person has written it, or it is not JSON
    return plain if kind is Any else read(plain, kind)


def load_message(text: str) -> Any:
    """The JSON data of a message. Raises `ValueError` if it has a field twice."""
    return _messages.decode(text) if "{" in text else load(text)


@contextlib.contextmanager
def strictly() -> Iterator[None]:
    """Within it, reading a dataclass or a model raises `ValueError` for an unknown field that is not null."""
    outer, _reading.is_strict = _reading.is_strict, True
    try:
        yield
    finally:
        _reading.is_strict = outer


def _reject_unknown(of: type, fields: dict[str, Any], at: str) -> None:
    for name, value in fields.items():
        if value is not None:
            raise ValueError(f"{at}: unknown field `{name}`, which a {of.__name__} would lose")


def answer(text: str, kind: Any) -> Any:
    """The reply to a call, as that type. If it has another type, the call was still executed."""
    try:
        return load(text, kind)
    except Exception as error:
        raise CallFailed(f"it was executed, but its reply cannot be read: {error}", "yes") from None


def read(plain: Any, kind: Any, at: str = "it") -> Any:
    """Converts plain JSON data into a value of that type."""
    try:
        return _reader(kind)(plain, at)
    except ValueError as error:
        if (short := shorten(str(error))) == str(error):
            raise
    raise ValueError(short)


def read_partly(plain: Any, kind: Any, at: str) -> tuple[Any, UnknownFields]:
    """Like `read`. It also returns the fields that the value's dataclasses and models lack."""
    outer, found = _reading.unknown, UnknownFields()
    _reading.unknown = found
    try:
        return read(plain, kind, at), found
    finally:
        _reading.unknown = outer


def check(kind: Any, at: str, within: tuple[Any, ...] = ()) -> None:
    """Raises `TypeError` unless values of that type come back from JSON as they were."""
    if kind in within:
        return
    within, kind = (*within, kind), _types.resolve(kind)
    origin, of = _types.origin(kind), get_args(kind)
    if origin is Literal:
        return
    if is_in_rows(kind):
        raise TypeError(f"{at}: a {origin.__name__} {_ONLY_A_FIELD}")
    try:
        _make(kind)
    except TypeError as error:
        raise TypeError(f"{at}: {error}") from None
    if origin is dict and of and _is_compound(_types.origin(_types.resolve(of[0]))):
        raise TypeError(f"{at}: the keys of a dictionary must be strings or numbers in JSON")
    parts = [(at, part) for part in of]
    if dataclasses.is_dataclass(origin):
        hints = _types.hints(kind)
        parts += [(f"{at}.{field.name}", hints[field.name]) for field in dataclasses.fields(origin)]
    elif is_typeddict(origin) or is_named_tuple(origin):
        parts += [(f"{at}.{name}", part) for name, part in _types.hints(kind).items()]
    elif _types.is_model(origin):  # pydantic knows further types, and has checked them
        parts += [(f"{at}.{name}", part) for name, part in _types.hints(kind).items() if is_in_rows(part)]
    for name, part in parts:
        check(part, name, within)


def is_named_tuple(kind: Any) -> bool:
    """Whether the class is a `NamedTuple`."""
    return isinstance(kind, type) and hasattr(kind, "_fields") and issubclass(kind, tuple)


def is_in_rows(kind: Any) -> bool:
    """Whether the type is a `Log` or a `Map`."""
    origin = _types.origin(_types.resolve(kind))
    return isinstance(origin, type) and issubclass(origin, InRows)


def _is_compound(kind: Any) -> bool:
    return kind in (tuple, frozenset, bytes) or _types.is_model(kind)


_Reader = Callable[[Any, str], Any]


def _reader(kind: Any) -> _Reader:
    try:
        # `UUID | str` equals `str | UUID`, but is read differently.
        return _made(kind, "" if type(kind) is type else repr(kind))
    except TypeError:  # a type that has no hash
        return _make(kind)


@functools.cache
def _made(kind: Any, spelling: str) -> _Reader:
    return _make(kind)


def _make(kind: Any) -> _Reader:
    """Raises `TypeError` for a class that JSON has no form for."""
    kind = _types.resolve(kind)
    origin, of = get_origin(kind), get_args(kind)
    container = origin or kind
    if origin is Union or origin is types.UnionType:
        return _union(_types.members(kind))
    if origin is Literal:
        return _literal(of)
    if kind is None or kind is type(None):
        return lambda plain, at: _of(type(None), plain, at, "null")
    if kind is Any or kind is object or not isinstance(container, type):
        return lambda plain, at: plain
    if dataclasses.is_dataclass(container):
        return _dataclass(kind)
    if _types.is_model(container):
        return _model(container)
    if scalar := _scalars.reader(container):
        return scalar
    if issubclass(container, InRows):
        return lambda plain, at: _of(container, plain, at)
    if is_typeddict(container):
        return _typed_dict(kind)
    if is_named_tuple(container):
        return _named_tuple(kind)
    if issubclass(container, enum.Enum):
        return _enum(container)
    if kind in (bytes, bytearray):
        return lambda plain, at: _bytes(kind, _of(list, plain, at), at)
    if kind is float:
        return lambda plain, at: _numbers.to_float(_of((int, float), plain, at, "float"), at)
    if kind in (bool, int, str):
        return lambda plain, at: _of(kind, plain, at)
    if container is tuple:
        return _tuple(of)
    for made in (list, set, frozenset):
        if issubclass(made, container):  # a list is a `Sequence`, too
            item = _lazily(of[0] if of else Any)
            return lambda plain, at: made(item(each, f"{at}[{n}]") for n, each in enumerate(_of(list, plain, at)))
    if issubclass(dict, container):
        return _dictionary(*(_lazily(each) for each in of or (Any, Any)))
    raise TypeError(f"a {container.__name__} cannot be read from JSON: make it a dataclass, or plain data")


def _bytes(kind: Any, numbers: list[Any], at: str) -> Any:
    try:
        return kind(numbers)
    except TypeError:
        refuse(numbers, "bytes", at)


def _dictionary(key: _Reader, value: _Reader) -> _Reader:
    def whole(plain: Any, at: str) -> Any:
        given = _of(dict, plain, at)
        made = {_key(key, k, at): value(v, f"{at}[{k!r}]") for k, v in given.items()}
        if len(made) < len(given):
            _spellings.check((_key(key, k, at) for k in given), given, at)
        return made

    return whole


def _key(reader: _Reader, text: str, at: str) -> Any:
    """JSON keys are strings, even if they stand for numbers."""
    try:
        return reader(text, at)
    except ValueError as error:
        try:
            return reader(json.loads(text), at)
        except ValueError:
            raise error from None


def _lazily(kind: Any) -> _Reader:
    """A type may be recursive."""
    reader: _Reader | None = None

    def read_lazily(plain: Any, at: str) -> Any:
        nonlocal reader
        reader = reader or _reader(kind)
        return reader(plain, at)

    return read_lazily


def _attributes(kind: Any) -> Callable[[], dict[str, _Reader]]:
    """The readers of a class's attributes. Their annotations are evaluated at the first use."""
    return functools.cache(lambda: {name: _lazily(hint) for name, hint in _types.hints(kind).items()})


def _dataclass(annotation: Any) -> _Reader:
    kind, attributes = _types.origin(annotation), _attributes(annotation)
    construct = functools.cache(lambda: _models.constructor(kind))

    def whole(plain: Any, at: str) -> Any:
        given, known, later = _of(dict, plain, at, kind.__name__), {}, []
        readers = attributes()
        for field in dataclasses.fields(kind):
            if field.name in given:
                value = readers[field.name](given[field.name], f"{at}.{field.name}")
                if field.init:
                    known[field.name] = value
                else:
                    later.append((field.name, value))
        if len(given) > len(known) + len(later) and _reading.is_strict:
            _reject_unknown(kind, {name: value for name, value in given.items() if name not in readers}, at)
        try:
            made = construct()(**known)
        except TypeError as error:
            raise ValueError(f"{at}: {error}") from None
        for name, value in later:
            object.__setattr__(made, name, value)  # it may be frozen
        if len(given) > len(known) + len(later) and _reading.unknown is not None:
            names = {field.name for field in dataclasses.fields(kind)}
            _reading.unknown[id(made)] = (made, {name: value for name, value in given.items() if name not in names})
        return made

    return whole


def _model(kind: Any) -> _Reader:
    def whole(plain: Any, at: str) -> Any:
        rows = {}
        if isinstance(plain, dict):
            rows = {name: value for name, value in plain.items() if isinstance(value, InRows)}
            plain = {name: value for name, value in plain.items() if name not in rows}
        made = _models.read(kind, dump(plain), at, is_stored=_reading.unknown is not None)
        if _reading.unknown is None:  # a stored model has written its numbers and keys itself
            _numbers.check_model(made, plain, at)
            _spellings.check_model(made, plain, at)
        if _reading.is_strict:
            for each, fields in _models.unknown_fields(made, plain).values():
                if not _models.may_rename_fields(type(each)):
                    _reject_unknown(type(each), fields, at)
        vars(made).update(rows)  # it may be frozen
        if _reading.unknown is not None:
            _reading.unknown.update(_models.unknown_fields(made, plain))
        return made

    return whole


def _typed_dict(annotation: Any) -> _Reader:
    kind, attributes, untyped = _types.origin(annotation), _attributes(annotation), _reader(Any)

    def whole(plain: Any, at: str) -> Any:
        given, readers = _of(dict, plain, at, kind.__name__), attributes()
        if missing := kind.__required_keys__ - given.keys():
            raise ValueError(f"{at}: {', '.join(sorted(missing))} missing")
        return {name: readers.get(name, untyped)(value, f"{at}.{name}") for name, value in given.items()}

    return whole


def _named_tuple(annotation: Any) -> _Reader:
    kind, hints = _types.origin(annotation), _types.hints(annotation)
    items = _tuple(tuple(hints.get(name, Any) for name in kind._fields))
    return lambda plain, at: kind(*items(plain, at))


def _enum(kind: type[enum.Enum]) -> _Reader:
    def member(plain: Any, at: str) -> Any:
        try:
            return kind(plain)
        except ValueError:
            pass  # the values may differ from their JSON, as decimals and tuples do
        for each in kind:
            if _stands_for(plain, each.value):
                return each
        raise ValueError(f"{at}: {quote(plain)} is not a valid {kind.__qualname__}")

    return member


def _literal(choices: tuple[Any, ...]) -> _Reader:
    def choice(plain: Any, at: str) -> Any:
        for each in choices:
            if plain == each or (isinstance(each, enum.Enum | bytes) and _stands_for(plain, each)):
                return each
        refuse(plain, " or ".join(map(repr, choices)), at)

    return choice


def _stands_for(plain: Any, value: object) -> bool:
    try:
        return bool(read(plain, type(value)) == value)
    except (TypeError, ValueError):
        return False


def _union(members: list[Any]) -> _Reader:
    for_texts = [_lazily(member) for member in members]
    # A decimal is written as a string, so a number belongs to any other member that takes it.
    for_others = [_lazily(member) for member in sorted(members, key=lambda member: member is Decimal)]

    def any_of(plain: Any, at: str) -> Any:
        if _reading.preferred is not None and _reading.preferred in members:
            with contextlib.suppress(ValueError):
                return _reader(_reading.preferred)(plain, at)
        refused = []
        for reader in for_texts if isinstance(plain, str) else for_others:
            try:
                return reader(plain, at)
            except ValueError as error:
                refused.append(str(error))
        raise ValueError(shorten("; or ".join(refused)))

    return any_of


def _tuple(of: tuple[Any, ...]) -> _Reader:
    has_any_length = not of or of[1:] == (...,)
    declared = [_lazily(kind) for kind in of or (Any,)]

    def each(plain: Any, at: str) -> Any:
        items = _of(list, plain, at)
        readers = declared[:1] * len(items) if has_any_length else declared
        if len(readers) != len(items):
            raise ValueError(f"{at}: expected {len(readers)} items, got {len(items)}")
        return tuple(reader(item, f"{at}[{n}]") for n, (item, reader) in enumerate(zip(items, readers)))

    return each


def _of(kind: Any, plain: Any, at: str, name: str | None = None) -> Any:
    if isinstance(plain, kind) and not (isinstance(plain, bool) and kind is not bool):
        return plain
    refuse(plain, name or kind.__name__, at)
