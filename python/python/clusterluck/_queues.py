"""The queues of workflows, for callers that wait for their results."""

from clusterluck import _blocking, _native
from clusterluck._operating import QueueSummary, Rate
from clusterluck._peer import Base
from clusterluck._workflow_requests import QueueRequests


class Queue:
    """A queue that Rust nodes declare. Its methods raise `CallFailed`, also if none does.

    A change outlasts restarts and deploys, and is safe to repeat. It never ends an attempt that has its permit.
    """

    def __init__(self, caller: Base, name: str) -> None:
        self._requests = QueueRequests(lambda: _native.Queue(caller._native, name))

    def describe(self) -> QueueSummary:
        """Its limits, and how many hold or await its permits."""
        return _blocking.result(self._requests.describe())

    def pause(self) -> QueueSummary:
        """It grants no further permits."""
        return _blocking.result(self._requests.set_paused(True))

    def resume(self) -> QueueSummary:
        """Ends a pause."""
        return _blocking.result(self._requests.set_paused(False))

    def set_limits(
        self,
        *,
        concurrency: int | None = None,
        rate: Rate | None = None,
        per_tenant: int | None = None,
        rate_per_tenant: Rate | None = None,
    ) -> QueueSummary:
        """Overrides the limits that are given. A rate is permits and seconds, such as `(100, 60)`."""
        return _blocking.result(self._requests.set_limits(concurrency, rate, per_tenant, rate_per_tenant))

    def set_tenant_limits(
        self, tenant: str, *, concurrency: int | None = None, rate: Rate | None = None
    ) -> QueueSummary:
        """Gives one tenant its own limits, in place of those for each tenant."""
        return _blocking.result(self._requests.set_tenant_limits(tenant, concurrency, rate))

    def reset_limits(self) -> QueueSummary:
        """Returns to the declared limits. Those of single tenants stay."""
        return _blocking.result(self._requests.reset_limits(None))

    def reset_tenant_limits(self, tenant: str) -> QueueSummary:
        """Removes the own limits of a tenant."""
        return _blocking.result(self._requests.reset_limits(tenant))
