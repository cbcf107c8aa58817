"""The environment variables of the command line."""

import logging
import os
from collections.abc import Iterable

from clusterluck import _native
from clusterluck._errors import Error
from clusterluck._peer import texts

_PREFIX = "CLUSTERLUCK_"


def client(seeds: str | Iterable[str] | None) -> tuple[list[str], dict[str, str]]:
    """The seeds and the settings of a client that reaches the node which the command line would."""
    settings = {name.lower(): value for name in ("COOKIE_FILE", "TLS", "RING") if (value := _read(name))}
    # An empty cookie is an error: a secret that a template has left empty must not fall back to another.
    if "cookie_file" not in settings and f"{_PREFIX}COOKIE" in os.environ:
        settings["cookie"] = _read("COOKIE")
    if seeds is not None:
        return texts(seeds), settings
    host, port = _read("HOSTNAME").strip("[]") or "127.0.0.1", _read("NODE_PORT") or "7022"
    if not port.isdigit():
        raise Error(f"{_PREFIX}NODE_PORT: invalid value {port!r}: a port is a number")
    return [f"[{host}]:{port}" if ":" in host else f"{host}:{port}"], settings


def warn_of_ignored_cookie(class_name: str) -> None:
    """Constructors ignore the environment, because a program that reads it anew could lose its cluster."""
    for name in ("COOKIE_FILE", "COOKIE"):
        if os.environ.get(_PREFIX + name, "").strip():
            logging.getLogger("clusterluck").warning(
                "%s%s is set, but %s() uses the user's own cookie: call %s.from_env(), or pass `cookie_file=`",
                *(_PREFIX, name, class_name, class_name),
            )
            return


def _read(name: str) -> str:
    return _native.variable(_PREFIX + name, os.environ.get(_PREFIX + name, ""))
