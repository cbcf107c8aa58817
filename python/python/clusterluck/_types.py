"""Finds the classes behind annotations: through aliases, `NewType`, `Annotated` and type variables."""

import dataclasses
import inspect
import sys
import types
from collections.abc import Mapping
from typing import Annotated, Any, Final, TypeVar, Union, get_args, get_origin, get_type_hints

from clusterluck._logging import log

ALIASES_MAX = 100
"""A longer chain of aliases is a cycle, such as `type A = A`."""


def is_model(of: Any) -> bool:
    """Whether it is a model class of pydantic 2. A program that has one has imported pydantic, so this does not."""
    return isinstance(of, type) and hasattr(of, "__pydantic_fields_set__") and hasattr(of, "model_validate_json")


def field_names(of: Any) -> list[str] | None:
    """The fields of a dataclass or a model class. `None` for any other type."""
    if isinstance(of, type) and dataclasses.is_dataclass(of):
        return [field.name for field in dataclasses.fields(of)]
    return list(of.model_fields) if is_model(of) else None


def origin(kind: Any) -> Any:
    """The type without its arguments."""
    return get_origin(kind) or kind


def members(kind: Any) -> list[Any]:
    """The resolved types of a union, or the one resolved type."""
    kind = resolve(kind)
    if get_origin(kind) in (Union, types.UnionType):
        return [member for each in get_args(kind) for member in members(each)]
    return [kind]


def resolve(kind: Any) -> Any:
    """The type that an annotation stands for. Its arguments stay as they are, because an alias may be recursive."""
    for _ in range(ALIASES_MAX):
        if get_origin(kind) in (Annotated, Final):
            kind = get_args(kind)[0]
        elif hasattr(kind, "__supertype__"):  # a `NewType`
            kind = kind.__supertype__
        elif type(origin(kind)).__name__ == "TypeAliasType":  # of `typing`, or of `typing_extensions`
            kind = _expand(origin(kind), get_args(kind))
        elif isinstance(kind, TypeVar) and getattr(kind, "has_default", lambda: False)():
            kind = kind.__default__  # type: ignore[attr-defined, unused-ignore]  # from Python 3.13 on
        else:
            return kind
    raise TypeError(f"the alias {kind} refers to itself")


def hints(kind: Any) -> dict[str, Any]:
    """The types of a class's attributes. Those of `Box[Decimal]` have `Decimal` for the type variable."""
    of = origin(kind)
    if is_model(of):
        return {name: field.annotation for name, field in of.model_fields.items()}
    found, own = get_type_hints(of), inspect.get_annotations(of)
    for base in vars(of).get("__orig_bases__", of.__bases__):
        if dataclasses.is_dataclass(origin(base)):
            inherited = hints(base).items()
            found |= {name: hint for name, hint in inherited if name not in own and _variables(found[name])}
    arguments = dict(zip(getattr(of, "__parameters__", ()), get_args(kind), strict=False))
    return {name: _substitute(hint, arguments) for name, hint in found.items()}


def _expand(alias: Any, arguments: tuple[Any, ...]) -> Any:
    module = getattr(sys.modules.get(alias.__module__), "__dict__", {})
    names = {each.__name__: each for each in (alias, *alias.__type_params__)}
    try:
        # This evaluates the parts that are written as strings.
        value = get_type_hints(types.SimpleNamespace(__annotations__={"value": alias.__value__}), module, names)[
            "value"
        ]
    except NameError as error:
        # A program may import such a name only under `TYPE_CHECKING`.
        log.warning("values of the alias `%s` are neither checked nor converted: %s", alias.__name__, str(error))
        return Any
    return _substitute(value, dict(zip(alias.__type_params__, arguments, strict=False)))


def _substitute(kind: Any, arguments: Mapping[Any, Any]) -> Any:
    if isinstance(kind, TypeVar):
        return arguments.get(kind, kind)
    variables = _variables(kind)
    if not any(variable in arguments for variable in variables):
        return kind
    return kind[tuple(arguments.get(variable, variable) for variable in variables)]


def _variables(kind: Any) -> tuple[Any, ...]:
    """The type variables in an annotation. A generic class without arguments has none."""
    if isinstance(kind, TypeVar):
        return (kind,)
    if is_model(kind):
        return tuple(kind.__pydantic_generic_metadata__["parameters"])
    return () if get_origin(kind) is None else getattr(kind, "__parameters__", ())
