"""What can go wrong."""

from typing import Literal


class Error(Exception):
    """Something could not be done. It says what, and why."""


class CallFailed(Error):
    """A call ended without a reply.

    `executed` says whether the server may have done what was asked: after `"no"` it is safe to ask again, after `"maybe"`
    only what may happen twice, after `"yes"` nothing but the reply was lost.
    """

    # No `__init__`: the native part makes these where no code of Python's may run.

    @property
    def reason(self) -> str:
        """What went wrong."""
        return str(self.args[0])

    @property
    def executed(self) -> Literal["no", "maybe", "yes"]:
        """Whether the server may have done what was asked."""
        executed: Literal["no", "maybe", "yes"] = self.args[1]
        return executed

    def __str__(self) -> str:
        return f"{self.reason} (executed: {self.executed})"


class CallTimeout(CallFailed, TimeoutError):
    """The deadline passed before there was a reply."""


class Conflict(CallFailed):
    """A register does not have the version that a write expected. Nothing has changed."""

    @property
    def current(self) -> int:
        """The version that the register has."""
        return int(self.args[2])
