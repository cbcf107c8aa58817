"""Keeps the stored fields that a dataclass or a model lacks, so that a rollback or a rolling deploy loses none."""

from collections import defaultdict
from collections.abc import Collection, Iterator
from enum import Enum
from typing import Any
from uuid import UUID

from clusterluck import _models, _types, _values
from clusterluck._errors import Error

Path = tuple[str | int, ...]
"""The steps to a part of a value: a string for a field or a dictionary's key, and a number for an element."""


class _Key(str):
    """A step to the value of a dictionary. Unlike a field, it names that value."""


class Unknown:
    """The unknown fields of one stored value. They stay with their object, or pass to a changed copy of it."""

    def __init__(self, *, is_register: bool = False) -> None:
        self._is_register = is_register
        self._fields: _models.UnknownFields = {}
        self._before: dict[Path, Any] = {}
        self.may_be_edited = True
        """False for a row that is overwritten unread. Its key then does not name it."""

    def read(self, plain: Any, of: Any, at: str = "it") -> Any:
        """Converts plain data into a value of that type, and remembers what the type lacks."""
        value, self._fields = _values.read_partly(plain, of, at)
        self._before = dict(_objects(value, ())) if self._fields else {}
        return value

    def __bool__(self) -> bool:
        return bool(self._fields)

    def names(self) -> set[str]:
        """The names of the unknown fields, at any depth."""
        return {name for _, fields in self._fields.values() for name in fields}

    def restore(self, value: object, without: Collection[str] = ()) -> str:
        """The changed value in JSON, with the unknown fields. Raises `Error` if their place is ambiguous."""
        fields, after = dict(self._fields), dict(_objects(value, ()))
        removed, added = _missing(self._before, after), _missing(after, self._before)
        for family, objects in removed.items():
            if any(id(each) in self._fields for each in objects.values()):
                for old, new in self._replacements(objects, added[family]):
                    if id(old) in self._fields:
                        fields[id(new)] = (new, self._fields[id(old)][1])
        return _values.dump_with(value, fields, without)

    def _replacements(self, removed: dict[Path, Any], added: dict[Path, Any]) -> Iterator[tuple[Any, Any]]:
        """Pairs removed objects with added ones: those that are equal, and then a last one that has kept its place."""
        for path, old in list(removed.items()):
            place = next((place for place, new in added.items() if new == old), None)
            if place is not None:
                yield removed.pop(path), added.pop(place)
        if len(removed) == 1 and removed.keys() == added.keys():
            (path,) = removed
            unknown = self._fields[id(removed[path])][1] if id(removed[path]) in self._fields else {}
            has_key = isinstance(path[-1], _Key) if path else self.may_be_edited
            is_null, is_register = all(each is None for each in unknown.values()), self._is_register and not path
            if is_null or _is_copy(removed[path], added[path], has_key, is_register):
                yield removed.pop(path), added.pop(path)
        for old in removed.values():
            if added and id(old) in self._fields:
                raise Error(
                    f"a stored {type(old).__name__} has the field `{next(iter(self._fields[id(old)][1]))}`, which this "
                    "program lacks, and it is unclear which new object keeps it: change the object in place, or "
                    "deploy the class that has the field"
                )


def _is_copy(old: object, new: object, has_key: bool, is_register: bool) -> bool:
    """Whether `new` stands for the same thing. Its key, its `id` or its texts must name it."""
    fields = {name: getattr(old, name) for name in _types.field_names(type(old)) or ()}
    kept = {name: value for name, value in fields.items() if value == getattr(new, name)}
    if fields.get("id") is not None:
        return "id" in kept
    if any(_may_name(name, value) for name, value in fields.items() if name not in kept):
        return is_register and any(value and not isinstance(value, bool | Enum) for value in kept.values())
    if has_key or any(_may_name(*field) for field in kept.items()):
        return True
    return all(value is None or isinstance(value, bool) for name, value in fields.items() if name not in kept)


def _may_name(name: str, value: object) -> bool:
    """Whether a field may say which thing its object is."""
    is_text = isinstance(value, str | bytes | UUID) and not isinstance(value, Enum)
    return (is_text or name.endswith("_id")) and bool(value)


def _missing(objects: dict[Path, Any], among: dict[Path, Any]) -> defaultdict[object, dict[Path, Any]]:
    """The objects that are not among the others, by family."""
    others, missing = set(map(id, among.values())), defaultdict[object, dict[Path, Any]](dict)
    for path, each in objects.items():
        if id(each) not in others:
            missing[_family(path, each)][path] = each
    return missing


def _family(path: Path, each: object) -> object:
    """Objects of one class can replace each other if their paths differ only in the positions of elements."""
    return type(each), tuple(step if isinstance(step, str) else None for step in path)


def _objects(value: Any, path: Path) -> Iterator[tuple[Path, Any]]:
    """All objects of dataclasses and models in a value."""
    if (names := _types.field_names(type(value))) is not None:
        yield path, value
        for name in names:
            yield from _objects(getattr(value, name), (*path, name))
    elif isinstance(value, dict):
        for key, each in value.items():
            yield from _objects(each, (*path, _Key(key)))
    elif isinstance(value, list | tuple | set | frozenset):
        for index, each in enumerate(value):
            yield from _objects(each, (*path, index))
