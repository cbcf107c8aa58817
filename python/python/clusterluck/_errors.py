"""The exceptions."""

from typing import Any, Literal

from clusterluck._quoting import shorten

MESSAGE_BYTES_MAX = 800
"""A message may quote a name or a key of any length. The longest diagnoses fit."""


class Error(Exception):
    """An operation failed. The message gives the cause."""

    def __str__(self) -> str:
        return shorten(super().__str__(), MESSAGE_BYTES_MAX)


class DeployRefused(Error):
    """The program would lose or hide stored data. The message has a line for each change, with its fix."""

    def __str__(self) -> str:
        return str(self.args[0])


class CallFailed(Error):
    """A call ended without a reply.

    `executed` says whether the server may have executed the call: after `"no"` it is safe to retry, after `"maybe"`
    only if it is idempotent, and after `"yes"` only the reply was lost.
    """

    # No `__init__`: the extension creates these exceptions where no Python code may run.

    @property
    def reason(self) -> str:
        """The cause. Unlike `str`, it is never shortened."""
        return str(self.args[0])

    @property
    def executed(self) -> Literal["no", "maybe", "yes"]:
        """Whether the server may have executed the call."""
        executed: Literal["no", "maybe", "yes"] = self.args[1]
        return executed

    def __str__(self) -> str:
        return f"{shorten(self.reason, MESSAGE_BYTES_MAX)} (executed: {self.executed})"


class CallTimeout(CallFailed, TimeoutError):
    """The deadline passed before there was a reply."""


class Cycle(CallFailed):
    """A handler has called a durable server that waits for that handler. The call was not executed: use `Turn.send`."""


class NotFound(CallFailed):
    """The key is absent: its class has a constructor, which has not created it."""


class AlreadyExists(CallFailed):
    """A constructor was called for a key that exists. Nothing has changed."""


class Gap(CallFailed):
    """Entries of a log or events of a stream were dropped before they were read. The iterator continues after them."""

    @property
    def first(self) -> int:
        """For a log, the number of the entry that comes next."""
        return int(self.args[2])


class IndexIncomplete(CallFailed):
    """An index is still being built, or no node declares it. A query could miss keys, so it has no result."""


class NotMigrated(CallFailed):
    """Some keys do not fit the current class, and are unchanged. The others are migrated."""

    @property
    def keys(self) -> int:
        """How many do not fit."""
        return int(self.args[2])


class Refused(CallFailed):
    """A part has refused its transaction. Nothing was committed."""

    @property
    def position(self) -> int:
        """The index of that part."""
        return int(self.args[2])

    @property
    def error(self) -> Any:
        """The handler's exception as `"Type: message"`, the contents of its `Err`, or the register's current version."""
        return self.args[3]


class Conflict(CallFailed):
    """A register does not have the version that a write expected. Nothing has changed."""

    @property
    def current(self) -> int:
        """The version that the register has."""
        return int(self.args[2])


class NoSuchRun(CallFailed):
    """The run of a workflow was never started, or its retention has passed."""


class InputDiffers(CallFailed):
    """The key has a run with another input, or a schedule. That one continues."""


class Backlog(CallFailed):
    """The run has too many signals that it has not read. This one was not stored."""


class RunEnded(CallFailed):
    """The run has ended, so it takes no further signals or commands."""

    @property
    def status(self) -> str:
        """How it has ended: `completed`, `failed`, `cancelled` or `terminated`."""
        return str(self.args[2])


class RunExpired(CallFailed):
    """The key has had a run, which has expired. Nothing was started. `delete` frees the key."""


class RunFailed(CallFailed):
    """The run has ended without a result. Its steps may have taken effect."""

    @property
    def status(self) -> str:
        """`failed`, `cancelled` or `terminated`."""
        return str(self.args[2])

    @property
    def error(self) -> str:
        """The text of its failure."""
        return str(self.args[3])
