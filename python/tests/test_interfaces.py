"""The blocking and the asyncio interface repeat their signatures, for editors and type checkers."""

import inspect

import pytest

import clusterluck
from clusterluck import aio


def parameters(kind: type) -> dict[str, list[tuple[object, ...]]]:
    """Those of each public method. Annotations name the classes of their own interface."""
    return {
        name: [(each.name, each.kind, each.default) for each in inspect.signature(method).parameters.values()]
        for name, method in inspect.getmembers(kind, inspect.isroutine)
        if not name.startswith("_")
    }


@pytest.mark.parametrize(
    "name",
    [
        "Client",
        "Durable",
        "DurableServer",
        "KeyedServer",
        "Queue",
        "Registers",
        "Run",
        "Selection",
        "Table",
        "Workflows",
    ],
)
def test_both_interfaces_have_the_same_methods(name: str) -> None:
    assert parameters(getattr(aio, name)) == parameters(getattr(clusterluck, name))
