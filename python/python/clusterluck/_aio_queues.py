"""The queues of workflows for asyncio."""

from clusterluck import _native, _operating
from clusterluck._aio_durable import Wait
from clusterluck._operating import QueueSummary, Rate


class Queue:
    """A queue that Rust nodes declare. As `clusterluck.Queue`."""

    def __init__(self, queue: _native.Queue, wait: Wait) -> None:
        self._queue, self._wait = queue, wait

    async def describe(self) -> QueueSummary:
        """Its limits, and how many hold or await its permits."""
        return _operating.queue(await self._wait(self._queue.describe().begin))

    async def pause(self) -> QueueSummary:
        """It grants no further permits."""
        return _operating.queue(await self._wait(self._queue.set_paused(True).begin))

    async def resume(self) -> QueueSummary:
        """Ends a pause."""
        return _operating.queue(await self._wait(self._queue.set_paused(False).begin))

    async def set_limits(
        self,
        *,
        concurrency: int | None = None,
        rate: Rate | None = None,
        per_tenant: int | None = None,
        rate_per_tenant: Rate | None = None,
    ) -> QueueSummary:
        """Overrides the limits that are given. A rate is permits and seconds, such as `(100, 60)`."""
        return _operating.queue(
            await self._wait(self._queue.set_limits(None, (concurrency, rate), (per_tenant, rate_per_tenant)).begin)
        )

    async def set_tenant_limits(
        self, tenant: str, *, concurrency: int | None = None, rate: Rate | None = None
    ) -> QueueSummary:
        """Gives one tenant its own limits, in place of those for each tenant."""
        return _operating.queue(
            await self._wait(self._queue.set_limits(tenant, (concurrency, rate), (None, None)).begin)
        )

    async def reset_limits(self) -> QueueSummary:
        """Returns to the declared limits. Those of single tenants stay."""
        return _operating.queue(await self._wait(self._queue.reset_limits(None).begin))

    async def reset_tenant_limits(self, tenant: str) -> QueueSummary:
        """Removes the own limits of a tenant."""
        return _operating.queue(await self._wait(self._queue.reset_limits(tenant).begin))
