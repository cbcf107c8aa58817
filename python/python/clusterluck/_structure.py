"""Describes types to the store, as `Structure` in Rust."""

import dataclasses
import enum
from collections.abc import Mapping, Sequence
from collections.abc import Set as AbstractSet
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from typing import Any, Literal, get_args, is_typeddict
from uuid import UUID

from clusterluck import _models, _types, _values
from clusterluck._collections import is_log, row_types
from clusterluck._stored import StateClass

_DEPTH_MAX = 16
"""A description of more levels would not fit the reader of its JSON."""
_PARTS_MAX = 5_000
"""Classes that hold each other would have an exponential description."""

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


def for_import(hint: Any) -> object:
    """The description by which an import converts the cells of a file."""
    return _Walk(is_for_deploy=False).structure(hint, ())


def for_deploy(state: StateClass) -> tuple[int, list[int], str]:
    """The version of a kind, those that it can upgrade, and the description that the store compares at a start."""
    oldest = state.version
    while oldest - 1 in state.upgrades:  # each upgrade leads only to the next version
        oldest -= 1
    structure = _Walk(is_for_deploy=True).structure(state.of, ())
    return state.version, list(range(oldest, state.version)), _values.dump(structure)


class _Walk:
    """For a deploy it also describes required fields, collections, sets, literals and the lengths of tuples."""

    def __init__(self, *, is_for_deploy: bool) -> None:
        self._is_for_deploy = is_for_deploy
        self._parts_left = _PARTS_MAX

    def structure(self, hint: Any, within: tuple[Any, ...]) -> object:
        members = _types.members(hint)
        if len(members) == 2 and type(None) in members:
            return {"Option": self.structure(next(each for each in members if each is not type(None)), within)}
        if len(members) > 1 or members[0] in within or len(within) >= _DEPTH_MAX or self._parts_left == 0:
            return "Any"
        self._parts_left -= 1
        try:
            return self._single(members[0], (*within, members[0]))
        except NameError:  # pydantic also resolves names that only the function around a class knows
            return "Any"

    def _single(self, of: Any, within: tuple[Any, ...]) -> object:
        origin = _types.origin(of)
        if origin is Literal and self._is_for_deploy:
            return _choices(get_args(of))
        if not isinstance(origin, type):
            return "Any"
        if issubclass(origin, _values.InRows):
            return self._collection(of, within) if self._is_for_deploy else "Any"
        if _values.is_named_tuple(origin):
            hints = _types.hints(of)
            elements = [hints.get(name, Any) for name in getattr(origin, "_fields", ())]
            return self._tuple(elements, within) if self._is_for_deploy else "Any"
        if origin in _SCALARS:
            return _SCALARS[origin]
        if origin.__module__ == "pydantic.types" and origin.__name__ in _TIMES_OF_PYDANTIC:
            return {"Time": _TIMES_OF_PYDANTIC[origin.__name__]}
        if issubclass(origin, enum.Enum):
            return _choices(list(origin))
        if getattr(origin, "__pydantic_root_model__", False):
            return self.structure(_types.hints(of)["root"], within)
        if is_typeddict(origin) or _types.field_names(origin) is not None:
            return self._struct(of, within)
        if origin is tuple and get_args(of) and ... not in get_args(of):
            return self._tuple(get_args(of), within)
        parts = [self.structure(part, within) for part in get_args(of) if part is not ...]
        if issubclass(origin, Mapping) and len(parts) == 2:
            return {"Map": parts}
        if self._is_for_deploy and issubclass(origin, AbstractSet) and len(parts) == 1:
            return {"Set": parts[0]}
        return {"List": parts[0]} if issubclass(origin, Sequence | AbstractSet) and len(parts) == 1 else "Any"

    def _struct(self, of: Any, within: tuple[Any, ...]) -> object:
        origin, hints = _types.origin(of), _types.hints(of)
        members = []
        for name in hints if is_typeddict(origin) else _types.field_names(origin) or ():
            member = {"names": _models.keys(origin, name), "of": self.structure(hints[name], within)}
            if self._is_for_deploy and _values.is_in_rows(hints[name]):
                member["names"] = [name]  # a collection is stored under no alias
            if self._is_for_deploy and _is_required(origin, name):
                member["is_required"] = True
            members.append(member)
        return {"Struct": members}

    def _tuple(self, elements: Sequence[Any], within: tuple[Any, ...]) -> object:
        described = {"Tuple": [self.structure(element, within) for element in elements]}
        return {"Closed": described} if self._is_for_deploy else described

    def _collection(self, of: Any, within: tuple[Any, ...]) -> object:
        key, value = (self.structure(part, within) for part in row_types(of))
        return {"Log": value} if is_log(of) else {"Rows": [key, value]}


def _choices(choices: Sequence[object]) -> object:
    names = [each.value if isinstance(each, enum.Enum) else each for each in choices]
    is_text = all(isinstance(name, str) for name in names)
    return {"Enum": [{"names": [name], "of": "Unit"} for name in names]} if is_text else "Any"


def _is_required(of: Any, name: str) -> bool:
    """Whether stored data without this field is unreadable. Unlike in Rust, that can hold for an optional type too."""
    if is_typeddict(of):
        return name in of.__required_keys__
    if name in getattr(of, "__pydantic_fields__", ()):
        return bool(of.__pydantic_fields__[name].is_required()) and of.__pydantic_fields__[name].init is not False
    field = of.__dataclass_fields__[name]
    return bool(field.init) and field.default is dataclasses.MISSING and field.default_factory is dataclasses.MISSING
