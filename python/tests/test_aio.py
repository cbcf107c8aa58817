"""Calls from asyncio."""

import asyncio
from pathlib import Path

import pytest

from clusterluck import CallFailed, Error, Node, aio


def test_many_calls_at_once(snake: Node, cookie_file: Path) -> None:
    async def main() -> None:
        async with aio.Client(snake.address, cookie_file=cookie_file) as luck:
            calls = (luck.call("greeter", "hello", str(n), key=str(n), reply=str) for n in range(500))
            assert await asyncio.gather(*calls) == [f"bonjour {n}" for n in range(500)]
            await luck.cast("greeter", "forget", node="snake")
            with pytest.raises(CallFailed) as failed:
                await luck.call("greeter", "fail", node="snake")
            assert failed.value.executed == "maybe"
            with pytest.raises(asyncio.TimeoutError):
                await asyncio.wait_for(luck.call("greeter", "count", node="snake"), 0)
            assert await luck.call("greeter", "count", node="snake") == 0
            assert not luck._waiting
            assert luck.owners("user:42") == ["snake"]
        with pytest.raises(Error, match="it is closed"):
            await luck.call("greeter", "count", node="snake")

    asyncio.run(main())


def test_a_call_under_way_when_its_client_is_closed_may_have_been_carried_out(snake: Node, cookie_file: Path) -> None:
    async def main() -> None:
        async with aio.Client(snake.address, cookie_file=cookie_file) as luck:
            call = asyncio.ensure_future(luck.call("greeter", "count", node="snake"))
            await asyncio.sleep(0)  # it begins
        with pytest.raises(CallFailed) as failed:
            await call
        assert failed.value.executed == "maybe"

    asyncio.run(main())


def test_a_call_that_begins_while_its_client_closes_is_refused(snake: Node, cookie_file: Path) -> None:
    async def main() -> None:
        async with aio.Client(snake.address, cookie_file=cookie_file) as luck:
            call = asyncio.wait_for(luck.call("greeter", "count", node="snake"), 10)
            _, failed = await asyncio.gather(luck.close(), call, return_exceptions=True)
            assert isinstance(failed, CallFailed) and failed.executed == "no"

    asyncio.run(main())


def test_calls_end_with_a_node_that_was_closed_from_within(cookie_file: Path) -> None:
    async def main() -> None:
        async with aio.Node("one", cookie_file=cookie_file) as one:
            call = asyncio.ensure_future(one.keyed("absent", "key").call("wait", timeout=60))
            await asyncio.sleep(0)  # it begins
            one.node.close()
        assert not one._waiting
        with pytest.raises(CallFailed):
            await call

    asyncio.run(main())


def test_events_go_on_beside_calls(snake: Node, cookie_file: Path) -> None:
    async def main() -> None:
        async with aio.Client(snake.address, cookie_file=cookie_file) as luck:
            events = luck.events()
            first = asyncio.ensure_future(anext(events))
            while not first.done():
                # Each is a link that comes and goes, and news of it.
                async with aio.Client(snake.address, cookie_file=cookie_file) as other:
                    await other.call("greeter", "count", node="snake")
            assert (await first).name in ("link_up", "link_down")

    asyncio.run(main())


def test_a_client_is_for_one_event_loop(snake: Node, cookie_file: Path) -> None:
    luck = aio.Client(snake.address, cookie_file=cookie_file)

    async def open_it() -> None:
        await luck.__aenter__()

    async def use_it() -> None:
        await luck.call("greeter", "count", node="snake")

    with pytest.raises(Error, match="use `async with`"):
        asyncio.run(use_it())
    asyncio.run(open_it())
    with pytest.raises(Error, match="another event loop"):
        asyncio.run(use_it())
