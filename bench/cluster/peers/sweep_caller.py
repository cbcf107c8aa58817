"""The Python caller of `cargo xtask bench sweep`, which gives it the address of a node and a cookie file.

Each line of its input has a kind of call, the size of a value and a number of calls.
It makes those at once, and prints an empty line.
"""

import asyncio
import functools
import sys
from dataclasses import dataclass
from datetime import datetime
from decimal import Decimal
from uuid import UUID, uuid4

from clusterluck import aio


@dataclass
class Line:
    id: UUID
    sku: str
    price: Decimal
    count: int
    at: datetime
    note: str | None


Document = dict[str, list[Line]]


async def main(address: str, cookie_file: str) -> None:
    async with aio.Client(address, cookie_file=cookie_file) as client:
        holders = client.durable("holders")

        async def reply(key: int, size: int) -> Document:
            recipe = {"shape": "Rich", "bytes": size}
            return await holders[str(key)].call("give", {"recipe": recipe}, reply=Document)

        @functools.cache
        def first(size: int) -> asyncio.Task[Document]:
            return asyncio.create_task(reply(0, size))

        async def argument(key: int, size: int) -> None:
            document = await first(size)
            document["Rich"][0].id = uuid4()
            await holders[str(key)].call("take", {"document": document})

        while line := await asyncio.to_thread(sys.stdin.readline):
            work, size, calls = line.split()
            call = reply if work == "reply" else argument
            await asyncio.gather(*(call(key, int(size)) for key in range(int(calls))))
            print(flush=True)


asyncio.run(main(*sys.argv[1:]))
