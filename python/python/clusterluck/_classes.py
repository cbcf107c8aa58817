"""Finds an object that would be read back as another class, as a subclass is where its base is declared."""

import functools
from collections import deque
from collections.abc import Iterator, Mapping
from typing import Any

from clusterluck import _types
from clusterluck._quoting import shorten


@functools.lru_cache(maxsize=4_096)
def _field_names(of: Any) -> list[str] | None:
    return _types.field_names(of)


def is_record(value: object) -> bool:
    """Whether it is an object of a dataclass or a model."""
    of: Any = type(value)
    return _field_names(of) is not None


def is_derived(value: object) -> bool:
    """Whether a reader may declare a base of its class: a dataclass, or a model that has more than settings."""
    of: Any = type(value)
    return _has_base(of)


@functools.lru_cache(maxsize=4_096)
def _has_base(of: Any) -> bool:
    return any(
        _field_names(base) is not None and (_field_names(base) or not getattr(base, "model_config", None))
        for base in _without_arguments(of).__mro__[1:]
        if not base.__module__.startswith("pydantic.")
    )


def outermost(value: object) -> Iterator[Any]:
    """The objects of dataclasses and models in a value that are not inside another one."""
    if is_record(value):
        yield value
    else:
        for _, part in parts(value):
            yield from outermost(part)


def compare(live: Any, reloaded: Any, at: str) -> list[Any]:
    """Raises `TypeError` if an object has changed its class. Returns those that were read without a type."""
    if is_record(live):
        if not is_record(reloaded):
            return [live]
        if _without_arguments(type(live)) is not _without_arguments(type(reloaded)) and not _has_extras(reloaded):
            name = type(live).__name__
            raise TypeError(
                f"{shorten(at)} would change from a {name} to a {type(reloaded).__name__} when it is written as JSON "
                f"and read back: declare it as a {name}, or as a union in which no earlier member fits it"
            )
        pairs = [(name, part, getattr(reloaded, name, None)) for name, part in parts(live)]
    elif isinstance(live, set | frozenset) and isinstance(reloaded, set | frozenset):
        # The order of a set says nothing, so its changed elements are paired by their classes.
        changed = [sorted(each, key=_class_names) for each in (live - reloaded, reloaded - live or reloaded)]
        pairs = [("element", one, other) for one, other in zip(*changed, strict=False)]
    else:
        others = (other for _, other in parts(reloaded))
        if isinstance(live, Mapping) and is_record(reloaded):
            others = (getattr(reloaded, str(key), None) for key in live)
        elif isinstance(live, Mapping) and isinstance(reloaded, Mapping) and live.keys() == reloaded.keys():
            others = (reloaded[key] for key in live)
        pairs = [(step, part, other) for (step, part), other in zip(parts(live), others, strict=False)]
    untyped = []
    for step, part, other in pairs:
        if type(part) not in (int, str, float, bool):
            untyped += compare(part, other, f"{at}.{step}")
    return untyped


def parts(value: Any) -> list[tuple[Any, Any]]:
    """The fields, values or elements, each with its name, key or position."""
    of: Any = type(value)
    if (names := _field_names(of)) is not None:
        extras = getattr(value, "__pydantic_extra__", None) or {}
        return [*((name, getattr(value, name, None)) for name in names), *extras.items()]
    if isinstance(value, Mapping):
        return list(value.items())
    return list(enumerate(value)) if isinstance(value, list | tuple | set | frozenset | deque) else []


def scalar_types(value: object) -> Iterator[type]:
    """The type of each key and value that has no parts, at any depth."""
    inner = [part for _, part in parts(value)]
    if isinstance(value, Mapping):
        inner += value.keys()
    if not inner:
        yield type(value)
    for part in inner:
        yield from scalar_types(part)


def _class_names(value: object) -> list[str]:
    return [type(value).__name__, *(name for _, part in parts(value) for name in _class_names(part))]


def _without_arguments(of: Any) -> Any:
    """pydantic makes `Box[int]` a subclass of `Box`."""
    return getattr(of, "__pydantic_generic_metadata__", {}).get("origin") or of


def _has_extras(reloaded: object) -> bool:
    """A model with `extra="allow"` keeps the fields of its subclass."""
    return bool(getattr(reloaded, "__pydantic_extra__", None))
