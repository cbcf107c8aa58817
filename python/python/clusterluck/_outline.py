"""Describes a type to a register's node, which then keeps the stored fields that its classes lack."""

import dataclasses
import functools
import json
from collections import deque
from collections.abc import Iterable
from typing import Any, Literal, get_args, is_typeddict

from clusterluck import _models, _types, _values

TYPES_MAX = 1024
"""A generic class may expand for ever. Further types count as `Any`."""


def describe(of: Any, read: int | None = None, restored: Iterable[str] = ()) -> str:
    """The JSON of `Classes` in Rust. `restored` names the unknown fields that the value has from the version `read`."""
    try:
        types = _cached(of)
    except TypeError:  # a type that has no hash
        types = _Outline(of).text
    return f'{{"types":{types},"read":{json.dumps(read)},"restored":{json.dumps(sorted(restored))}}}'


@functools.lru_cache(maxsize=4_096)
def _cached(of: Any) -> str:
    return _Outline(of).text


class _Outline:
    """The types within a type. They refer to each other by position, because a type may be recursive."""

    def __init__(self, of: Any) -> None:
        self._kinds = [of]
        described: list[object] = []
        while len(described) < min(len(self._kinds), TYPES_MAX):
            try:
                described.append(self._describe(self._kinds[len(described)]))
            except (NameError, TypeError):  # a value may leave out a part whose annotations cannot be evaluated
                described.append("any")
        self.text = _values.dump(described)

    def _position(self, kind: Any) -> int:
        if kind not in self._kinds:
            self._kinds.append(kind)
        return self._kinds.index(kind)

    def _describe(self, kind: Any) -> object:
        members = _members(kind)
        if len(members) != 1:
            return {"union": [self._position(member) for member in members]}
        (kind,) = members
        origin, of = _types.origin(kind), get_args(kind)
        if origin is Literal:
            return {"literal": _values.load(_values.dump(of))}
        if kind is Any or kind is object or not isinstance(origin, type):
            return "any"
        if (names := _types.field_names(origin)) is not None:
            is_open = _types.is_model(origin) and kind.model_config.get("extra") == "allow"
            return {"open" if is_open else "class": self._fields(kind, names)}
        if is_typeddict(origin):
            return {"open": self._fields(kind, _types.hints(kind))}
        if _values.is_named_tuple(origin):
            return {"tuple": [self._position(hint) for hint in _types.hints(kind).values()]}
        if origin is tuple and of and of[-1] is not ...:
            return {"tuple": [self._position(each) for each in of]}
        if any(issubclass(made, origin) for made in (list, tuple, set, frozenset, deque)):
            return {"list": self._position(of[0] if of else Any)}
        if issubclass(dict, origin) or issubclass(origin, dict):
            return {"map": self._position(of[1] if len(of) == 2 else Any)}
        return "text" if origin is str else "scalar"

    def _fields(self, kind: Any, names: Iterable[str]) -> list[object]:
        origin = _types.origin(kind)
        hints = _types.hints(kind)
        return [
            {
                "names": sorted(set(_models.keys(origin, name))),
                "of": self._position(hints.get(name, Any)),
                "is_required": _is_required(origin, name),
            }
            for name in names
        ]


def _members(kind: Any, within: tuple[Any, ...] = ()) -> list[Any]:
    """The members of a union. A root model stands for its contents."""
    members = []
    for member in _types.members(kind):
        if not getattr(member, "__pydantic_root_model__", False):
            members.append(member)
        elif member not in within:
            members += _members(_types.hints(member)["root"], (*within, member))
    return members


def _is_required(of: Any, name: str) -> bool:
    if is_typeddict(of):
        return name in of.__required_keys__
    if _types.is_model(of):
        return of.model_fields[name].is_required() and not _models.may_rename_fields(of)
    field = of.__dataclass_fields__[name]
    return bool(field.init) and field.default is field.default_factory is dataclasses.MISSING
