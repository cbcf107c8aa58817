"""Rejects two spellings of one key with different values, such as a `UUID` in upper and in lower case."""

from collections.abc import Iterable
from typing import Any

from clusterluck import _models
from clusterluck._quoting import shorten


def check(keys: Iterable[Any], given: dict[str, Any], at: str) -> None:
    """`keys` are those of `given`, as their type reads them."""
    first: dict[Any, str] = {}
    for key, text in zip(keys, given, strict=True):
        if given[first.setdefault(key, text)] != given[text]:
            raise ValueError(f"two spellings of one key give `{shorten(f'{at}[{text!r}]')}` different values")


def check_model(model: Any, plain: Any, at: str) -> None:
    """Checks the dictionaries of a model that have fewer entries than the data that it was read from."""
    from pydantic import TypeAdapter

    for read, given in _models.pairs(model, plain):
        if isinstance(read, dict) and 0 < len(read) < len(given):
            try:
                keys = list(map(TypeAdapter(type(next(iter(read)))).validate_strings, given))
            except (TypeError, ValueError):  # a validator has chosen the keys
                continue
            check(keys, given, at)
