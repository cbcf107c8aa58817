"""Ids, decimals and times as JSON strings, in the forms that `uuid`, `rust_decimal`, `chrono` and `jiff` read.

They are parsed here because `fromisoformat` accepts different forms in each version of Python.
"""

import re
from collections.abc import Callable
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal
from typing import Any
from uuid import UUID

from clusterluck._numbers import Long
from clusterluck._quoting import refuse

ZEROS_MAX = 100
"""A decimal with a larger exponent is written with it, so that `1E+999999` stays short."""
FLOAT_DIGITS = 15
"""A JSON number with more digits may have been rounded on its way through a float."""

_DATE = re.compile(r"\d{4}-\d\d-\d\d", re.ASCII)
_TIME = re.compile(r"(\d\d):(\d\d)(?::(\d\d)(?:\.(\d+))?)?([Zz]|[+-]\d\d:\d\d(?::\d\d)?)?", re.ASCII)
_DECIMAL = re.compile(r"[+-]?(\d+(\.\d*)?|\.\d+)([eE][+-]?\d+)?", re.ASCII)
_DURATION = re.compile(
    r"([+-]?)P(?=.)(?:(\d+)Y)?(?:(\d+)W)?(?:(\d+)D)?(?:T(?=.)(?:(\d+)H)?(?:(\d+)M)?(?:(\d+)(?:\.(\d+))?S)?)?", re.ASCII
)


def write(value: object) -> str | None:
    """The text of a value, or `None` if it has none of these types."""
    if isinstance(value, UUID):
        return str(value)
    if isinstance(value, Decimal):
        exponent = value.as_tuple().exponent
        if not isinstance(exponent, int):
            raise ValueError("a Decimal that is NaN or infinite cannot be written in JSON")
        return format(value, "f" if abs(exponent) <= ZEROS_MAX else "E")
    if isinstance(value, datetime):
        if (value.utcoffset() or timedelta()) % timedelta(minutes=1):  # RFC 3339 has no seconds in an offset
            value = value.astimezone(timezone.utc)
        return datetime.isoformat(value).replace("+00:00", "Z")
    if isinstance(value, date | time):
        return value.isoformat()
    if isinstance(value, timedelta):
        seconds, rest = divmod(abs(value), timedelta(seconds=1))
        fraction = f".{rest.microseconds:06}".rstrip(".0")
        return f"{'-' if value < timedelta() else ''}PT{seconds}{fraction}S"
    return None


def reader(kind: type) -> Callable[[Any, str], Any] | None:
    """Converts JSON data into a value of that type. `None` if it is none of these types."""
    if kind not in _PARSERS:
        return None
    parse, wanted = _PARSERS[kind]

    def read(plain: Any, at: str) -> Any:
        if type(plain) is kind:  # from an upgrade of a stored state
            return plain
        try:
            return parse(plain)
        except (ArithmeticError, TypeError, ValueError):
            pass
        refuse(plain, wanted, at)

    return read


def are_equal(one: object, other: object) -> bool:
    """Like `==`, by which a time in a repeated or skipped hour differs from every time of another zone."""
    if isinstance(one, datetime) and isinstance(other, datetime) and None not in (one.utcoffset(), other.utcoffset()):
        return not one - other
    return one == other


def _match(pattern: re.Pattern[str], text: str) -> re.Match[str]:
    match = pattern.fullmatch(text)
    if match is None:
        raise ValueError
    return match


def _uuid(plain: object) -> UUID:
    if not isinstance(plain, str):
        raise TypeError
    return UUID(plain)


def _decimal(plain: Any) -> Decimal:
    if isinstance(plain, Long):
        raise ValueError
    if type(plain) is float and float(f"{plain:.{FLOAT_DIGITS}g}") != plain:
        raise ValueError
    return Decimal(_match(_DECIMAL, repr(plain) if type(plain) in (int, float) else plain)[0])


def _date(text: str) -> date:
    return date.fromisoformat(_match(_DATE, text)[0])


def _time(text: str) -> time:
    hour, minute, second, fraction, offset = _match(_TIME, text).groups()
    zone = None if offset is None else datetime.strptime(offset.upper(), "%z").tzinfo
    return time(int(hour), int(minute), int(second or 0), _microseconds(fraction), zone)


def _datetime(text: str) -> datetime:
    if not isinstance(text, str) or text[10:11] not in ("T", "t", " "):
        raise ValueError
    return datetime.combine(_date(text[:10]), _time(text[11:]))


def _timedelta(plain: Any) -> timedelta:
    match plain:
        case {"secs": int(seconds), "nanos": int(nanoseconds)}:  # `std::time::Duration`
            return timedelta(seconds=seconds, microseconds=nanoseconds // 1_000)
    sign, *numbers, fraction = _match(_DURATION, plain).groups()
    years, weeks, days, hours, minutes, seconds = (int(number or 0) for number in numbers)
    days += 365 * years  # as pydantic writes them
    length = timedelta(days, seconds, _microseconds(fraction), minutes=minutes, hours=hours, weeks=weeks)
    return -length if sign == "-" else length


def _microseconds(fraction: str | None) -> int:
    """Rust's times have nanoseconds, which are cut off."""
    return int((fraction or "")[:6].ljust(6, "0"))


_PARSERS: dict[type, tuple[Callable[[Any], object], str]] = {
    UUID: (_uuid, "UUID"),
    Decimal: (_decimal, 'Decimal, such as "19.90"'),
    datetime: (_datetime, 'datetime, such as "2030-01-31T12:00:00Z"'),
    date: (_date, 'date, such as "2030-01-31"'),
    time: (_time, 'time, such as "12:00:00"'),
    timedelta: (_timedelta, 'timedelta, such as "PT90S"'),
}
