"""Temporal's side of `cargo xtask bench workers temporal`: temporal_load.py PORT ROLE CONCURRENCY.

Each role prints an empty line when it is ready, and ends with its input.
The role `callers` answers each line `STEPS SECONDS` with the activities per second.
"""

import asyncio
import sys
import time
import uuid
from datetime import timedelta

from temporalio import activity, workflow
from temporalio.client import Client
from temporalio.worker import UnsandboxedWorkflowRunner, Worker


@activity.defn
async def empty() -> None:
    pass


@workflow.defn
class Steps:
    @workflow.run
    async def run(self, steps: int) -> None:
        for _ in range(steps):
            await workflow.execute_activity(empty, task_queue="activities", start_to_close_timeout=timedelta(minutes=1))


async def activities_per_second(client: Client, callers: int, steps: int, seconds: float) -> float:
    began = time.monotonic()

    async def call() -> int:
        runs = 0
        while time.monotonic() < began + seconds:
            await client.execute_workflow(Steps.run, steps, id=uuid.uuid4().hex, task_queue="workflows")
            runs += 1
        return runs

    runs = await asyncio.gather(*(call() for _ in range(callers)))
    return sum(runs) * steps / (time.monotonic() - began)


async def main(port: int, role: str, concurrency: int) -> None:
    client = await Client.connect(f"127.0.0.1:{port}")
    if role == "callers":
        print(flush=True)
        while line := await asyncio.to_thread(sys.stdin.readline):
            steps, seconds = line.split()
            print(await activities_per_second(client, concurrency, int(steps), float(seconds)), flush=True)
        return
    if role == "activities":
        worker = Worker(client, task_queue=role, activities=[empty], max_concurrent_activities=concurrency)
    else:
        # The sandbox would import this file again for each run.
        worker = Worker(
            client,
            task_queue=role,
            workflows=[Steps],
            workflow_runner=UnsandboxedWorkflowRunner(),
            max_concurrent_workflow_tasks=concurrency,
            max_concurrent_workflow_task_polls=concurrency // 2,
        )
    async with worker:
        print(flush=True)
        await asyncio.to_thread(sys.stdin.read)


if __name__ == "__main__":
    asyncio.run(main(int(sys.argv[1]), sys.argv[2], int(sys.argv[3])))
