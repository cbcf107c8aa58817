"""The job of the running handler. It is a context variable, so that the tasks of an `async def` handler inherit it."""

from contextvars import ContextVar
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from clusterluck._native import Work

work: ContextVar["Work | None"] = ContextVar("work", default=None)
"""The extension reads the trace and the callers of a handler's own calls from it."""
