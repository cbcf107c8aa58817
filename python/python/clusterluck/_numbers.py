"""JSON numbers that a float would round. Their digits are kept until their type is known."""

import sys
from collections.abc import Iterator
from decimal import Decimal
from typing import Any

from clusterluck import _classes
from clusterluck._quoting import VALUE_BYTES_MAX, shorten


class Long(float):
    """The float that is nearest to a number with other digits."""

    exact: Decimal


class Rounded(ValueError):
    """A number has more digits than its type."""

    def __init__(self, exact: Decimal, at: str) -> None:
        super().__init__(exact, at)

    def __str__(self) -> str:
        exact, at = self.args
        return (
            f"{at} would change: the number {shorten(str(exact), VALUE_BYTES_MAX)} would be rounded. "
            "Give only the digits that its type holds, or put a decimal in quotes"
        )


def parse(text: str) -> float:
    """Reads a JSON number that is not an integer."""
    nearest = float(text)
    if (len(text) <= sys.float_info.dig and "e" not in text.lower()) or repr(nearest) == text:
        return nearest
    try:
        exact = Decimal(text)
    except ArithmeticError:
        raise ValueError("the exponent of a number is out of range") from None
    if Decimal(repr(nearest)) == exact:
        return nearest
    long = Long(nearest)
    long.exact = exact
    return long


def to_float(number: float, at: str) -> float:
    """Raises `ValueError` unless a float has all its digits. C prints the float 0.1 as 0.10000000000000001."""
    if type(number) is float:
        return number
    nearest = float(number)
    exact = number.exact if isinstance(number, Long) else Decimal(number)
    if exact not in (Decimal(repr(nearest)), Decimal(f"{nearest:.{len(exact.as_tuple().digits)}g}")):
        raise Rounded(exact, at)
    return nearest


def check_model(model: Any, plain: Any, at: str) -> None:
    """Raises `ValueError` if a model has rounded a number of the data that it was read from."""
    given = [each for each in _numbers(plain) if type(each) is Long or (type(each) is int and abs(each) > 2**53)]
    if not given:
        return
    read = list(_numbers(model))
    floats, decimals, integers = ({each for each in read if type(each) is of} for of in (float, Decimal, int))
    for number in given:
        if isinstance(number, Long) and (Decimal(repr(number)) in decimals or number in integers - {number.exact}):
            raise Rounded(number.exact, at)
        if float(Decimal(number)) in floats:
            to_float(number, at)


def _numbers(value: Any) -> Iterator[Any]:
    if isinstance(value, (int, float, Decimal)):
        yield value
    elif not isinstance(value, str):
        for _, part in _classes.parts(value):
            yield from _numbers(part)
