"""pydantic's models as JSON. pydantic writes and validates them, so their aliases and validators apply."""

import inspect
import json
from collections import deque
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from functools import reduce
from operator import getitem
from typing import Any, cast

from clusterluck import _scalars, _types
from clusterluck._quoting import shorten

UnknownFields = dict[int, tuple[object, dict[str, Any]]]
"""Objects of dataclasses and models by `id`, each with the fields of its JSON that its class lacks."""


def read(of: Any, text: str, at: str, *, is_stored: bool) -> Any:
    """Raises `ValueError`. A stored value may have unknown fields, even if its model forbids them."""
    from pydantic import ValidationError

    try:
        try:
            return of.model_validate_json(text)
        except ValidationError as error:
            if is_stored and any(each["type"] == "extra_forbidden" for each in error.errors()):
                return of.model_validate_json(text, extra="ignore")
            raise
    except ValidationError as error:
        first = error.errors()[0]
        raise ValueError(shorten(f"{'.'.join([at, *map(str, first['loc'])])}: {first['msg']}")) from None


def write(
    model: Any, unknown: UnknownFields, without: Collection[str] = (), compare: Callable[[Any, Any], None] | None = None
) -> Any:
    """A model as JSON data, with the unknown fields of its objects. Raises `TypeError` unless it comes back.

    `compare` is a further check of the model and its reloaded copy.
    """
    name, options = type(model).__name__, {"exclude": set(without) or None, "round_trip": True, "warnings": False}
    try:
        plain = model.model_dump(mode="json", by_alias=True, **options)
        for each, fields in objects(model, plain) if unknown else ():
            if id(each) in unknown:
                fields |= {key: value for key, value in unknown[id(each)][1].items() if key not in fields}
        reloaded = read(type(model), json.dumps(plain), name, is_stored=bool(unknown))
    except ValueError as error:
        raise TypeError(f"a {name} cannot be written in JSON and read back: {shorten(str(error))}") from None
    if compare is not None:
        compare(model, reloaded)
    if at := _difference(model.model_dump(**options), reloaded.model_dump(**options), name):
        raise TypeError(
            f"{shorten(at)} would change when it is written as JSON and read back: "
            "check its aliases, validators and serializers"
        )
    return plain


def constructor(of: Any) -> Callable[..., Any]:
    """Makes an object of a dataclass from its fields by name. One of pydantic would look only for their aliases."""
    with_init = next(base for base in of.__mro__ if "__init__" in vars(base))
    fields = vars(with_init).get("__pydantic_fields__", {}).values()
    if not any(field.alias or field.validation_alias for field in fields):
        return cast(Callable[..., Any], of)
    from pydantic_core import ArgsKwargs

    def construct(**given: object) -> Any:
        made = of.__new__(of)
        of.__pydantic_validator__.validate_python(
            ArgsKwargs((), given), self_instance=made, by_alias=False, by_name=True
        )
        return made

    return construct


def unknown_fields(model: Any, plain: Any) -> UnknownFields:
    """The fields that were ignored when the model was read from that data."""
    found = UnknownFields()
    for each, fields in objects(model, plain):
        known = {path[0] for name in _types.field_names(type(each)) or () for path in _read_paths(type(each), name)}
        known.update(getattr(each, "model_extra", None) or ())
        if ignored := {key: value for key, value in fields.items() if key not in known}:
            found[id(each)] = (each, ignored)
    return found


def keys(of: Any, name: str) -> list[str]:
    """The keys that a field of a model or a dataclass may have in JSON. It is written with the first."""
    return list(dict.fromkeys(path[0] for path in _paths(of, name)))


def _paths(of: Any, name: str) -> list[list[Any]]:
    """Where a field may be in JSON: the key that it is written with, then the paths that it is read from."""
    written = (of.model_fields[name].serialization_alias or name) if _types.is_model(of) else name
    return [[written], *_read_paths(of, name)]


def _read_paths(of: Any, name: str) -> list[list[Any]]:
    """The paths that a field is read from. pydantic ignores an aliased field's name, unless its model allows it."""
    if not _types.is_model(of) or not of.model_config.get("validate_by_alias", True):
        return [[name]]
    alias = of.model_fields[name].validation_alias
    aliases = [getattr(each, "path", [each]) for each in getattr(alias, "choices", [alias]) if each is not None]
    takes_name = of.model_config.get("populate_by_name") or of.model_config.get("validate_by_name")
    return [*aliases, [name]] if takes_name or not aliases else aliases


def _find(plain: Any, paths: list[list[Any]]) -> Any:
    """The part of JSON data at the first of the paths that it has, or `None`."""
    for path in paths:
        with suppress(LookupError, TypeError):
            return reduce(getitem, path, plain)
    return None


def may_rename_fields(of: Any) -> bool:
    """Whether a validator sees the data of a model first, so that it may use a field that the model lacks."""
    validators = of.__pydantic_decorators__.model_validators.values() if _types.is_model(of) else ()
    return any(validator.info.mode != "after" for validator in validators)


def is_of_pydantic(of: Any, method: str) -> bool:
    """Whether a method of a class is inherited from pydantic, or is one that pydantic calls."""
    if not _types.is_model(of):
        return False
    from pydantic import BaseModel

    decorators = of.__pydantic_decorators__
    hooks = {*decorators.model_validators, *decorators.model_serializers, *decorators.field_serializers}
    inherited = inspect.getattr_static(BaseModel, method, None)
    is_override = inherited is not None and method.startswith("model_")
    return method in hooks or is_override or inherited is inspect.getattr_static(of, method)


def objects(value: Any, plain: Any) -> Iterator[tuple[Any, dict[str, Any]]]:
    """The models and dataclass objects in a value, each with its part of the value's JSON data."""
    return ((each, part) for each, part in pairs(value, plain) if not isinstance(each, dict))


def pairs(value: Any, plain: Any) -> Iterator[tuple[Any, dict[str, Any]]]:
    """Like `objects`, and also each dictionary that differs from its part in length."""
    names = _types.field_names(type(value))
    if getattr(value, "__pydantic_root_model__", False):
        yield from pairs(value.root, plain)
    elif names is not None and isinstance(plain, dict):
        for name in names:
            if (part := _find(plain, _paths(type(value), name))) is not None:
                yield from pairs(getattr(value, name), part)
        yield value, plain
    elif isinstance(value, dict) and isinstance(plain, dict):
        if value.keys() <= plain.keys():  # a `TypedDict` has its own order
            yield from pairs(list(value.values()), [plain[key] for key in value])
        elif len(value) == len(plain):
            yield from pairs(list(value.values()), list(plain.values()))
        if len(value) != len(plain):
            yield value, plain
    elif isinstance(value, list | tuple | deque) and isinstance(plain, list) and len(value) == len(plain):
        for each, part in zip(value, plain, strict=True):
            yield from pairs(each, part)


def _difference(live: Any, reloaded: Any, at: str) -> str | None:
    """The path of a part that has changed. A part without a type may have become its JSON data, as in a dataclass."""
    from pydantic_core import to_jsonable_python

    if _scalars.are_equal(live, reloaded):
        return None
    if isinstance(live, dict) and isinstance(reloaded, dict) and live.keys() == reloaded.keys():
        parts = (_difference(each, reloaded[key], f"{at}.{key}") for key, each in live.items())
    elif isinstance(live, list | tuple) and isinstance(reloaded, list | tuple) and len(live) == len(reloaded):
        parts = (_difference(each, reloaded[index], f"{at}[{index}]") for index, each in enumerate(live))
    else:
        return None if to_jsonable_python(live, serialize_unknown=True) == reloaded else at
    return next(filter(None, parts), None)
