"""Checks that a durable server's object holds nothing that storing it would lose or change."""

import dataclasses
import inspect
from typing import Any, ClassVar, get_origin, get_type_hints

from clusterluck import _equality, _types, _values
from clusterluck._numbers import Rounded


def check_class(of: type) -> None:
    """Raises `TypeError` for a public class attribute that looks like state, but is not a field."""
    if _types.is_model(of):  # pydantic has checked that
        return
    fields, hints = {field.name for field in dataclasses.fields(of)}, get_type_hints(of)
    for name in dir(of):
        if name.startswith("_") or name in fields:
            continue
        value, hint = inspect.getattr_static(of, name), hints.get(name)
        is_code = callable(value) or hasattr(value, "__get__")
        if not (is_code or (get_origin(hint) or hint) is ClassVar or isinstance(hint, dataclasses.InitVar)):
            raise TypeError(
                f"{of.__name__}.{name} is not a field, so it would not be stored: "
                "annotate it in a dataclass, or as a `ClassVar` if it is a constant"
            )


def check(server: object, plain: Any, of: type) -> None:
    """Raises `TypeError` unless the object comes back from its stored fields as it is."""
    try:
        reloaded = _values.read(plain, of)
    except Rounded as error:
        raise TypeError(of.__name__ + str(error).removeprefix("it")) from None
    except ValueError as error:
        raise TypeError(f"the new state does not match the types of {of.__name__}: {error}") from None
    _equality.compare(server, reloaded, of.__name__)


def dump_row(value: object, of: Any, at: str) -> str:
    """A value of a collection in JSON. Raises `TypeError` unless it comes back from that as it is."""
    return _values.dump_unchecked(reload_row(value, of, at))  # the 1 of a `float` is stored as 1.0


def reload_row(value: object, of: Any, at: str) -> object:
    """A key or a value of a collection as it comes back from JSON. Raises `TypeError` if it would change."""
    try:
        reloaded = _values.read(_values.load(_values.dump(value)), of, at)
    except ValueError as error:
        raise TypeError(f"it does not match the types of its collection: {error}") from None
    _equality.compare(value, reloaded, at)
    return reloaded
