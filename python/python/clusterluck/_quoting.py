"""Limits how much of its input an error quotes."""

import json
from typing import NoReturn

VALUE_BYTES_MAX = 100
"""Enough to recognise a value or a key."""
ERROR_BYTES_MAX = 500
"""The limit of a whole description, which may quote a path of keys, and a value for each type of a union."""


def shorten(text: str, bytes_max: int = ERROR_BYTES_MAX) -> str:
    """The text, or its beginning and its end, as valid UTF-8."""
    encoded, half = text.encode(errors="backslashreplace"), bytes_max // 2
    if len(encoded) <= bytes_max:
        return encoded.decode()
    return f"{encoded[:half].decode(errors='ignore')}…{encoded[-half:].decode(errors='ignore')}"


def quote(value: object) -> str:
    """The shortened `repr` of a value."""
    return shorten(repr(value), VALUE_BYTES_MAX)


def refuse(plain: object, wanted: str, at: str) -> NoReturn:
    """Raises `ValueError` for JSON data of another type."""
    text = json.dumps(plain, default=lambda each: type(each).__name__, skipkeys=True)
    raise ValueError(f"{at}: expected {wanted}, got {shorten(text, VALUE_BYTES_MAX)}")
