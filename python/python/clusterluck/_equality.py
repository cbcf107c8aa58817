"""The one check of all places: a value comes back from JSON equal, or writing it is a `TypeError`."""

import functools
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from clusterluck import _models, _scalars, _types
from clusterluck._quoting import shorten


@dataclass(frozen=True)
class Place:
    """What a value may lose where it is written."""

    to_json: Callable[[object], str] | None = None
    """With it, a part may come back as another type with the same data, such as a tuple as a list."""
    is_sent: bool = False
    """Its reader has a class of its own. It does not miss a field that a model excludes, or another attribute."""


STATE = Place()
"""A state or a row. Its handlers go on with the object that is read back, so that must have the same types too."""


def compare(live: Any, reloaded: Any, at: str, place: Place = STATE) -> None:
    """Raises `TypeError` if a part has changed. A dataclass's own `==` may skip fields, or compare identities."""
    of = type(live)
    if of in (int, str, float, bool) and live == reloaded:  # most values, so this saves the checks below
        return
    if of is type(reloaded) and (fields := _types.field_names(of)) is not None:
        if place.is_sent and _types.is_model(of):  # writing it has compared all fields that are sent
            return
        if not place.is_sent:
            _check_attributes(live, [*fields, *(() if place is STATE else getattr(reloaded, "__dict__", ()))], at)
        for name in fields:
            compare(getattr(live, name), getattr(reloaded, name), f"{at}.{name}", place)
        if _types.is_model(of):
            compare(live.model_extra, reloaded.model_extra, at, place)
    elif (pairs := _pairs(live, reloaded, at, place)) is not None:
        for step, part, other in pairs:
            compare(part, other, f"{at}[{step!r}]", place)
    elif not (_scalars.are_equal(live, reloaded) or (place.to_json and _is_converted(live, reloaded, place.to_json))):
        remedy = "give the field the exact type of what it holds, such as `dict[int, int]`"
        raise TypeError(
            f"{shorten(at)} would change when it is {'sent' if place.is_sent else 'stored'} as JSON and read back: "
            + (remedy if place is STATE else "check its type, and what its class does to it")
        )


def _check_attributes(live: object, kept: list[str], at: str) -> None:
    for name in getattr(live, "__dict__", ()):
        is_cached = isinstance(getattr(type(live), name, None), functools.cached_property)
        if not (name in kept or name.startswith("_") or is_cached):
            raise TypeError(
                f"{shorten(at)}.{name} is not a field, so it would not be stored: "
                f"declare it, or name it `_{name}` if it need not last"
            )


def _pairs(live: Any, reloaded: Any, at: str, place: Place) -> Iterator[tuple[Any, Any, Any]] | None:
    """The parts of two containers, each with its key or position. `None` if they do not correspond."""
    if isinstance(live, dict) and isinstance(reloaded, dict) and live.keys() == reloaded.keys():
        return ((key, part, reloaded[key]) for key, part in live.items())
    sequences: Any = (list, tuple) if place is STATE else (list | tuple,)
    if any(isinstance(live, of) and isinstance(reloaded, of) for of in sequences) and len(live) == len(reloaded):
        return zip(range(len(live)), live, reloaded, strict=True)
    if place is STATE or not isinstance(live, Mapping):
        return None
    if isinstance(reloaded, Mapping) and len(live) == len(reloaded):  # JSON has only strings as keys
        return zip(live, live.values(), reloaded.values(), strict=True)
    return None if _types.field_names(type(reloaded)) is None else _fields_from(live, reloaded, at)


def _fields_from(data: Mapping[Any, Any], reloaded: Any, at: str) -> Iterator[tuple[Any, Any, Any]]:
    """For plain data that is read as an object. A model converts its data as it likes, so only its keys are checked."""
    of = type(reloaded)
    ignored = _models.unknown_fields(reloaded, dict(data)).get(id(reloaded), (reloaded, {}))[1]
    for key, part in data.items():
        if key in ignored and part is not None and not _models.may_rename_fields(of):
            raise TypeError(f"{shorten(at)}[{key!r}] would be lost, because a {of.__name__} has no such field")
        if key not in ignored and not _types.is_model(of):
            yield key, part, getattr(reloaded, key)


def _is_converted(live: Any, reloaded: Any, to_json: Callable[[object], str]) -> bool:
    """Whether the two have the same data, and only JSON or the declared type has changed its type."""
    if type(live) in (int, str, float) and _scalars.write(reloaded) is not None:
        return True
    try:
        if any(isinstance(each, set | frozenset) for each in (live, reloaded)):
            return sorted(map(to_json, live)) == sorted(map(to_json, reloaded))
        return to_json(live) == to_json(reloaded)
    except (TypeError, ValueError):  # only pydantic can write it, and has compared it
        return type(live) is not type(reloaded) and reloaded is not None
