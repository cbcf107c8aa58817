"""The runs of a workflow that a Rust node executes: `order` in the example `beside-python`."""

import asyncio
import time
from dataclasses import dataclass
from datetime import datetime, timezone
from decimal import Decimal
from itertools import islice
from pathlib import Path
from uuid import UUID

import pytest
from pydantic import BaseModel

from clusterluck import (
    Backlog,
    CallFailed,
    CallTimeout,
    Client,
    InputDiffers,
    NoSuchRun,
    Progress,
    Run,
    RunEnded,
    RunFailed,
    RunStatus,
    RunSummary,
    Workflows,
    aio,
)
from conftest import NodeOf
from rust_store import ash as ash
from rust_store import client as client
from test_rust import RUST

pytestmark = pytest.mark.skipif(not RUST.exists(), reason="the Rust side is built by `cargo test --workspace`")


@dataclass
class Order:
    sku: str
    count: int = 1


Shipped = tuple[Order, str]


@pytest.fixture
def orders(client: Client) -> Workflows[Shipped]:
    return client.workflows("orders", Shipped)


def reached(run: Run[Shipped], status: RunStatus) -> RunSummary:
    deadline = time.monotonic() + 60
    while (summary := run.describe()).status != status:
        assert time.monotonic() < deadline, summary
        time.sleep(0.02)
    return summary


def test_a_run_is_started_followed_signalled_and_awaited(orders: Workflows[Shipped]) -> None:
    run, began = orders["tea"], time.time()
    assert [run.start(Order("tea", 2)), run.start({"count": 2, "sku": "tea"})] == [True, False]
    expected = [Progress(0, "pack", "value", 1), Progress(1, "pack", "value", 2), Progress(2, "pack", "ended", None)]
    assert list(islice(run.follow(int), 3)) == expected
    assert next(follower := run.follow(start=1)) == expected[1]
    assert next(run.follow(after=follower.cursor)) == expected[2]

    waiting = reached(run, "waiting")
    assert (waiting.label, waiting.ended, waiting.pending["shipped"].sort) == ("packed", None, "wait")
    assert waiting.started == pytest.approx(began, abs=60)
    assert dict(orders.list("waiting"))["tea"] == pytest.approx(waiting.started, abs=0.001)
    assert "tea" in [listed.key for listed in orders.labelled("packed")]
    with pytest.raises(CallTimeout, match="the run is not stopped"):
        run.result(timeout=0.01)

    for _ in range(2):
        run.signal("shipped", "rail", idempotency_key="once")
    assert run.result() == run.execute(Order("tea", 2)) == (Order("tea", 2), "rail")
    ended = run.describe()
    assert waiting.view == ended.view == ["packed", 2**128 - 1]
    assert (ended.status, ended.result, ended.error) == ("completed", [{"sku": "tea", "count": 2}, "rail"], None)
    journal = [(entry.sort, entry.result) for entry in run.journal()]
    assert journal == [("input", {"sku": "tea", "count": 2}), ("step", 2**128 - 1), ("signal", "rail")]
    with pytest.raises(RunEnded) as late:
        run.signal("shipped", "road")
    assert (late.value.status, late.value.executed) == ("completed", "no")


def test_a_node_finds_a_paused_run_and_retries_it(ash: str, node_of: NodeOf) -> None:
    snake = node_of("snake", meet=ash, weight=0, within=60)
    snake.wait_for_store(60)
    orders: Workflows[Shipped] = snake.workflows("orders", Shipped)
    orders["glass"].start(Order("glass"))
    paused = reached(orders["glass"], "paused")
    assert "it broke" in str(paused.reason)
    assert paused.view is None
    assert (paused.pending["pack"].failures, paused.pending["pack"].last_error) == (1, "it broke")
    (stuck,) = orders.list("paused")
    assert not orders[stuck.key].describe().is_acceptable
    assert not orders[stuck.key].accept()
    assert all(entry.build for entry in orders[stuck.key].journal() if entry.sort == "input")
    assert orders[stuck.key].retry()
    assert [item.event for item in islice(orders["glass"].follow(), 4)] == ["value", "restarted", "value", "ended"]
    reached(orders["glass"], "waiting")
    assert orders["glass"].retry(), "a waiting run is replayed"


def test_a_run_without_a_result_says_how_it_has_ended(orders: Workflows[Shipped]) -> None:
    for key in ("failed", "cancelled", "terminated"):
        orders[key].start(Order("jam"))
    orders["failed"].signal("shipped", None)
    assert orders["cancelled"].cancel()
    orders["terminated"].terminate()
    errors = {"failed": "no carrier took it", "cancelled": "the run was cancelled"}
    for key, error in (errors | {"terminated": "the run was terminated"}).items():
        with pytest.raises(RunFailed) as failed:
            orders[key].result()
        assert (failed.value.status, failed.value.error, failed.value.executed) == (key, error, "yes")
        assert (orders[key].describe().status, orders[key].describe().error) == (key, error)


def test_models_ids_and_times_are_inputs_signals_and_results(client: Client) -> None:
    class Typed(BaseModel):
        sku: UUID
        count: int

    order = Typed(sku=UUID(int=7), count=1)
    for value in (Decimal("19.90"), datetime(2030, 1, 2, tzinfo=timezone.utc)):
        run = client.workflows("orders", tuple[Typed, type(value)])[type(value).__name__]  # type: ignore[misc]
        run.start(order)
        run.signal("shipped", value)
        assert run.result(timeout=60) == (order, value)


def test_a_list_resumes_after_its_cursor(orders: Workflows[Shipped]) -> None:
    for key in "abc":
        orders[key].start(Order("jam"))
        orders[key].terminate()
    newest = orders.list("terminated", reverse=True)
    assert next(newest).key == "c"
    assert [run.key for run in orders.list("terminated", reverse=True, after=newest.cursor)][:2] == ["b", "a"]


def test_bad_input_is_rejected_and_changes_nothing(client: Client, orders: Workflows[Shipped]) -> None:
    unknown, run = orders["unknown"], orders["oats"]
    with pytest.raises(CallFailed, match="the input has another type"):
        unknown.start({"sku": 7})
    with pytest.raises(CallFailed, match="over the limit"):
        unknown.start(Order("x" * 300_000))
    with pytest.raises(ValueError, match="more than 64 bits"):
        unknown.start(Order("tea", 2**64))
    for request in (unknown.result, unknown.describe, unknown.cancel, unknown.terminate, unknown.retry):
        with pytest.raises(NoSuchRun):
            request()
    with pytest.raises(NoSuchRun):
        unknown.signal("shipped")
    for nowhere in (orders[""], client.workflows("oders")["oats"]):
        with pytest.raises(CallFailed) as failed:
            nowhere.start(Order("oats"), timeout=0.5)
        assert failed.value.executed == "no"
    with pytest.raises(ValueError, match="expected one of `paused`"):
        orders.list("stuck")  # type: ignore[arg-type]
    with pytest.raises(ValueError, match="-1 s"):
        run.result(timeout=-1)

    run.start(Order("oats"))
    with pytest.raises(InputDiffers):
        run.execute(Order("rye"))
    with pytest.raises(CallFailed, match="unknown field `dry_run`"):
        orders["other"].start({"sku": "oats", "count": 1, "dry_run": True})
    assert orders.matching(status="open", prefix="unknown").count() == 0
    assert (run.discard_set_aside(), orders.matching(status="paused", prefix="oats").accept().changed) == (False, 0)
    with pytest.raises(CallFailed, match="has no signal `shiped`"):
        run.signal("shiped")
    with pytest.raises(CallFailed, match="has another type"):
        run.signal("shipped", 7)
    progress = run.follow(str)
    with pytest.raises(ValueError, match="expected str"):
        next(progress)
    assert next(progress).event == "ended"
    run.signal("shipped", "road")
    with pytest.raises(CallFailed, match="cannot be read") as failed:
        client.workflows("orders", int)["oats"].result()
    assert (failed.value.executed, run.result()) == ("yes", (Order("oats"), "road"))


def test_the_example_of_the_readme_runs(client: Client) -> None:
    """`test_documents.py` leaves it out, because it needs the Rust node."""
    example = (Path(__file__).parent.parent / "README.md").read_text().split("```py\n")[1].split("```")[0]
    known: dict[str, object] = {"luck": client, "Receipt": Shipped}
    exec(example, known)
    assert known["receipt"] == (Order("tea", 2), "rail")


def test_unread_signals_are_limited(orders: Workflows[Shipped]) -> None:
    orders["noisy"].start(Order("jam"))
    for _ in range(2):
        orders["noisy"].signal("note", "x" * 250_000)
    with pytest.raises(Backlog):
        orders["noisy"].signal("note", "x" * 250_000)


def test_asyncio_does_the_same_and_a_cancelled_wait_leaves_the_run(ash: str, cookie_file: Path) -> None:
    async def main() -> None:
        async with aio.Client(ash, cookie_file=cookie_file) as luck:
            await luck.wait_for_store(60)
            orders: aio.Workflows[Shipped] = luck.workflows("orders", Shipped)
            run = orders["async"]
            executed = asyncio.create_task(run.execute(Order("tea")))
            assert await asyncio.wait_for(anext(run.follow(int)), 60) == Progress(0, "pack", "value", 1)
            while (await run.describe()).status != "waiting":
                await asyncio.sleep(0.02)
            assert "async" in [listed.key async for listed in orders.labelled("packed")]
            with pytest.raises(asyncio.TimeoutError):
                await asyncio.wait_for(run.result(), 0.01)
            assert [await run.start(Order("tea")), await run.accept(), await run.retry()] == [False, False, True]
            await run.signal("shipped", "air")
            assert await executed == await run.result() == (Order("tea"), "air")
            assert [entry.name async for entry in run.journal(reverse=True)][:2] == ["shipped", "pack"]
            assert "async" in [listed.key async for listed in orders.list("completed")]

            for status, end in (("cancelled", aio.Run.cancel), ("terminated", aio.Run.terminate)):
                run = orders[f"async/{status}"]
                assert await run.start(Order("tea"))
                await end(run)
                with pytest.raises(RunFailed, match=status):
                    await run.result()

    asyncio.run(main())
