"""The keys of maps and indexes, which must sort as their values do. `src/ordering.rs` has their stored forms."""

import enum
from collections.abc import Iterator, Sequence
from datetime import datetime, time, timedelta
from decimal import Decimal
from typing import Any, Literal, get_args, is_typeddict

from clusterluck import _native, _types, _values
from clusterluck._quoting import quote

Form = Literal["plain", "float", "decimal", "datetime"]


def check_key(of: Any, at: str) -> None:
    """Raises `TypeError` unless a map can sort keys of that type, and has one row for equal keys."""
    _check_order(of, at)
    if any(_types.origin(member) in (set, frozenset) for members in _unions(of) for member in members):
        raise TypeError(
            f"{at}: a set does not sort as a key, and equal sets may be two keys: use a sorted tuple; "
            "a stored map's rows can be read with keys of the type `tuple[T, ...]`, and moved to a new map"
        )


def index_form(of: Any, at: str) -> Form:
    """How an index converts a field of that type. Raises `TypeError` if it would not sort."""
    _check_order(of, at)
    members = next(_unions(of))
    forms: dict[Form, type] = {"float": float, "decimal": Decimal, "datetime": datetime}
    for form, kind in forms.items():
        if members == [kind]:
            return form
    if _has_sorted_form(of):
        raise TypeError(
            f"{at}: an index sorts a Decimal or a datetime only as a field of its own: index several fields"
        )
    return "plain"


def dump(key: object) -> str:
    """A key in JSON. Raises `ValueError` if it would not sort."""
    return _values.dump(sortable(key))


def prefix_as(prefix: object, of: Any) -> object:
    """The first elements of a key, as their types. Raises `ValueError` if they have other types."""
    kinds = [member for member in _types.members(of) if member is not type(None)]
    if len(kinds) != 1 or kinds[0] in (Any, object, bytes):
        return prefix
    elements = list(prefix) if isinstance(prefix, tuple | list) else [prefix]
    origin, arguments = _types.origin(kinds[0]), list(get_args(kinds[0]))
    if _values.is_named_tuple(origin):
        kinds = list(_types.hints(kinds[0]).values())
    elif origin is tuple and ... not in arguments:
        kinds = arguments
    elif origin in (tuple, list, Sequence, frozenset):
        kinds = arguments[:1] * len(elements)
    else:
        kinds = [of]
    for index, kind in enumerate(kinds[: len(elements)]):
        if kind is not Any:
            elements[index] = _values.read(_values.load(_values.dump(elements[index])), kind, "the prefix")
    return elements


def is_literal(of: Any) -> bool:
    """Whether a bound of that type may be unlike the stored keys: any text, or any member of a union."""
    return of is str or any(len(members) > 1 for members in _unions(of))


def sortable(key: object) -> object:
    """The key with its decimals and times in their stored forms. Raises `ValueError` if it would not sort."""
    if isinstance(key, tuple | list):
        return [sortable(element) for element in key]
    if isinstance(key, enum.Enum):
        return sortable(key.value)
    if isinstance(key, timedelta) or (isinstance(key, time) and key.utcoffset() is not None):
        raise ValueError(f"{quote(key)} does not sort as a key: use a number of seconds, or a time without an offset")
    if not isinstance(key, Decimal | datetime):
        return key
    text = _native.sortable("decimal" if isinstance(key, Decimal) else "datetime", _values.dump(key))
    if text is None:
        raise ValueError(f"{quote(key)} is out of range for a key")
    return _values.load(text)


def read(stored: Any, of: Any) -> Any:
    """A stored key as that type. The store does not tell a tuple or bytes of one element from that element."""
    plain = _plain(stored)
    try:
        return _values.read(plain, of, "the key")
    except ValueError as error:
        try:
            return _values.read([plain], of)
        except ValueError:
            raise error from None


def check_stored(stored: Any, of: Any, wanted: Any = None) -> None:
    """Raises `TypeError` if a map's key was stored by a type with another form, so that lookups would miss it.

    A key that the type cannot read may be from a later build. It passes if it has the structure of the key `wanted`.
    """
    if any(Any in members or object in members for members in _unions(of)):
        return
    try:
        written = _values.load(dump(read(stored, of)))
        fits = is_same(written, stored)
    except ValueError:
        fits = wanted is None or _are_alike(elements_of(wanted), elements_of(stored))
    if not fits:
        raise TypeError(
            f"the map has a key that {of} writes differently, so lookups and ranges would miss it: "
            "restore the earlier type of its keys, and move the rows to a new map"
        )


def is_same(one: Any, other: Any) -> bool:
    """Whether two stored keys are one. 1 and 1.0 are two."""
    return _values.dump(elements_of(one)) == _values.dump(elements_of(other))


def elements_of(key: Any) -> list[Any]:
    """The elements of a stored key."""
    return key if isinstance(key, list) else [key]


def _check_order(of: Any, at: str) -> None:
    for members in _unions(of):
        if sum(number in members for number in (bool, int, float)) > 1:
            raise TypeError(
                f"{at}: a union of int, float or bool does not sort as a key, and 1 and 1.0 would be two keys: "
                "use one type; to keep the rows of a stored map, write `Any` in place of the union"
            )
        if timedelta in members:
            raise TypeError(f"{at}: a timedelta does not sort as a key: use a number of seconds")
        if Decimal in members and len(members) > 1:
            raise TypeError(f"{at}: a union of Decimal with other types does not sort as a key: use one type")
        for member in members:
            if _is_record(_types.origin(member)) and _has_sorted_form(member):
                raise TypeError(f"{at}: a Decimal or a datetime in a {member.__name__} does not sort: use it directly")


def _are_alike(these: list[Any], those: list[Any]) -> bool:
    pairs = zip(these, those, strict=False)
    return len(these) == len(those) and all(None in pair or type(pair[0]) is type(pair[1]) for pair in pairs)


def _plain(stored: Any) -> Any:
    match stored:
        case list():
            return [_plain(element) for element in stored]
        case {"$decimal": [str(), str(text)]} | {"$time": str(text)}:
            return text
    return stored


def _has_sorted_form(of: Any) -> bool:
    return any(Decimal in members or datetime in members for members in _unions(of))


def _is_record(of: Any) -> bool:
    """Whether `sortable` leaves the parts of its values as they are."""
    return of in (dict, set, frozenset) or is_typeddict(of) or _types.field_names(of) is not None


def _unions(of: Any, within: tuple[Any, ...] = ()) -> Iterator[list[Any]]:
    """The types besides `None` that a key may have, and then those of each of its elements."""
    if of in within:
        return
    members = [_standard(member) for member in _types.members(of) if member is not type(None)]
    yield members
    for member in members:
        parts, origin = [*get_args(member)], _types.origin(member)
        if isinstance(member, enum.EnumMeta):
            parts += {type(each.value) for each in member.__members__.values()}  # type: ignore[var-annotated]
        elif _values.is_named_tuple(origin) or _is_record(origin):
            parts += _types.hints(member).values()
        for part in parts:
            yield from _unions(part, (*within, of))


def _standard(of: Any) -> Any:
    """pydantic's `AwareDatetime` and its relatives are markers for a `datetime`."""
    is_marker = isinstance(of, type) and of.__module__ == "pydantic.types" and of.__name__.endswith("Datetime")
    return datetime if is_marker else of
