"""Rejects two spellings of one key with different values, such as a `UUID` in upper and in lower case."""

from collections.abc import Collection, Iterable, Iterator
from typing import Any

from clusterluck import _models
from clusterluck._quoting import shorten


def check(keys: Iterable[Any], given: dict[str, Any], at: str) -> None:
    """`keys` are those of `given`, as their type reads them."""
    first: dict[Any, str] = {}
    for key, text in zip(keys, given, strict=True):
        if repr(given[first.setdefault(key, text)]) != repr(given[text]):
            raise ValueError(f"two spellings of one key give `{shorten(f'{at}[{text!r}]')}` different values")


def check_model(model: Any, plain: Any, at: str) -> None:
    """Checks the dictionaries of a model that have fewer entries than the data that it was read from."""
    for read, given in _models.pairs(model, plain):
        if isinstance(read, dict) and len(read) < len(given):
            for of in dict.fromkeys(map(type, read)):
                check(_read_as(of, given), given, at)


def _read_as(of: type, texts: Collection[str]) -> Iterator[Any]:
    """A text that pydantic cannot read as that type stays as it is."""
    from pydantic import PydanticUserError, TypeAdapter

    try:
        adapter: TypeAdapter[Any] = TypeAdapter(of)
    except PydanticUserError:
        yield from texts
        return
    for text in texts:
        try:
            yield adapter.validate_strings(text)
        except ValueError:
            yield text
