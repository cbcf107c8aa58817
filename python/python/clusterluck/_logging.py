"""The package's logger. Users' text in its records cannot begin a line, or control a terminal."""

import logging
import re
import traceback

log = logging.getLogger("clusterluck")


def _printable(text: str) -> str:
    """The text with line breaks and control characters as escapes."""
    return "".join(letter if letter.isprintable() else ascii(letter)[1:-1] for letter in text)


def _escape(record: logging.LogRecord) -> bool:
    """Escapes a record's arguments and its traceback, and keeps the record."""
    if isinstance(record.args, tuple):
        record.args = tuple(_printable(arg) if isinstance(arg, str) else arg for arg in record.args)
    if record.exc_info and (error := record.exc_info[1]):
        # A frame has several lines, all indented. Notes come split into lines, so everything gets an indent.
        parts = traceback.format_exception(error)
        lines = (line for part in parts for line in re.split("\n(?=  )", part.strip("\n")))
        # A formatter prints this instead of formatting the exception.
        record.exc_text = "\n".join(f"  {_printable(line)}" for line in lines)
    return True


log.addFilter(_escape)
