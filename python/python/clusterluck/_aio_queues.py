"""The queues of workflows for asyncio."""

from clusterluck import _awaiting, _native
from clusterluck._awaiting import Wait
from clusterluck._operating import QueueSummary, Rate
from clusterluck._workflow_requests import QueueRequests


class Queue:
    """A queue that Rust nodes declare. As `clusterluck.Queue`."""

    def __init__(self, queue: _native.Queue, wait: Wait) -> None:
        self._wait = wait
        self._requests = QueueRequests(lambda: queue)

    async def describe(self) -> QueueSummary:
        """Its limits, and how many hold or await its permits."""
        return await _awaiting.result(self._wait, self._requests.describe())

    async def pause(self) -> QueueSummary:
        """It grants no further permits."""
        return await _awaiting.result(self._wait, self._requests.set_paused(True))

    async def resume(self) -> QueueSummary:
        """Ends a pause."""
        return await _awaiting.result(self._wait, self._requests.set_paused(False))

    async def set_limits(
        self,
        *,
        concurrency: int | None = None,
        rate: Rate | None = None,
        per_tenant: int | None = None,
        rate_per_tenant: Rate | None = None,
    ) -> QueueSummary:
        """Overrides the limits that are given. A rate is permits and seconds, such as `(100, 60)`."""
        request = self._requests.set_limits(concurrency, rate, per_tenant, rate_per_tenant)
        return await _awaiting.result(self._wait, request)

    async def set_tenant_limits(
        self, tenant: str, *, concurrency: int | None = None, rate: Rate | None = None
    ) -> QueueSummary:
        """Gives one tenant its own limits, in place of those for each tenant."""
        return await _awaiting.result(self._wait, self._requests.set_tenant_limits(tenant, concurrency, rate))

    async def reset_limits(self) -> QueueSummary:
        """Returns to the declared limits. Those of single tenants stay."""
        return await _awaiting.result(self._wait, self._requests.reset_limits(None))

    async def reset_tenant_limits(self, tenant: str) -> QueueSummary:
        """Removes the own limits of a tenant."""
        return await _awaiting.result(self._wait, self._requests.reset_limits(tenant))
