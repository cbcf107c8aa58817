"""An operator's requests for the workflow `prints` and the queue `printer` of the example `beside-python`."""

import asyncio
import time
from collections.abc import Callable
from datetime import datetime, timedelta, timezone
from pathlib import Path

import pytest

from clusterluck import CallFailed, Client, NoSuchRun, QueueLimits, RunFailed, Tally, TenantSummary, aio
from rust_store import ash as ash
from rust_store import client as client
from test_rust import RUST

pytestmark = pytest.mark.skipif(not RUST.exists(), reason="the Rust side is built by `cargo test --workspace`")


def until(holds: Callable[[], object]) -> None:
    deadline = time.monotonic() + 60
    while not holds():
        assert time.monotonic() < deadline
        time.sleep(0.02)


def test_failed_runs_are_counted_resumed_rewound_and_deleted(client: Client) -> None:
    prints, began = client.workflows("prints", str), time.time()
    for key in ["acme/1", "acme/2", "acme/3", "bolt/1"]:
        with pytest.raises(RunFailed, match="a paper jam"):
            prints[key].execute(True)
    failed = prints.matching(status="failed", prefix="acme/", since=began - 60)
    assert (list(failed.keys()), prints.matching(prefix="acme/", until=began - 60).count()) == (
        ["acme/1", "acme/2", "acme/3"],
        0,
    )
    plan = prints["acme/1"].resume(dry_run=True)
    assert (plan.repeated, plan.renewed, failed.count()) == (["print"], ["print"], 3)
    assert (plan.awaited_signals, plan.questions) == ([], [])
    assert failed.resume() == Tally(3, 0, 0, {})
    first = prints["acme/1"].result()
    prints["acme/1"].rewind("print")
    assert prints["acme/1"].result() != first
    named = prints.matching(prefix="acme/1").command_id("reprint")
    for expected in [Tally(1, 0, 0, {}), Tally(0, 1, 0, {}, already_changed=1)]:
        assert named.rewind("print") == expected
        prints["acme/1"].result()
    assert "it has completed" in prints.matching(prefix="acme/1").resume().refusals["acme/1"]
    with pytest.raises(CallFailed, match="no operation `scan`"):
        prints["acme/1"].rewind("scan")

    with pytest.raises(CallFailed, match="the filter is empty"):
        prints.matching().delete()
    with pytest.raises(ValueError, match="seconds since 1970"):
        prints.matching(since=-1).count()
    with pytest.raises(ValueError, match="seconds since 1970"):
        prints.matching(until=(began - 60) * 1000).delete()
    earlier = datetime.fromtimestamp(began - 60, timezone(timedelta(hours=2)))
    for typed in (earlier, earlier.isoformat(), "1h ago"):
        assert prints.matching(prefix="acme/", since=typed).count() == 3
    for ambiguous in (earlier.replace(tzinfo=None), "2026-01-31T09:00:00 IST"):
        with pytest.raises(ValueError, match="time zone is ambiguous"):
            prints.matching(until=ambiguous)
    assert prints.matching(prefix="acme/").delete().changed == 3
    assert [prints["bolt/1"].delete(), prints["bolt/1"].delete()] == [True, False]
    with pytest.raises(NoSuchRun):
        next(prints["acme/1"].progress())


def test_a_queue_is_paused_and_limited(client: Client) -> None:
    printer, run = client.queue("printer"), client.workflows("prints")["cora/1"]
    assert printer.pause().is_paused
    run.start(False)
    until(lambda: printer.describe().waiting)
    assert run.describe().pending["print"].queue == "printer"
    assert printer.set_limits(rate=(100, 1.5), per_tenant=4).limits == QueueLimits(2, (100, 1.5), 4, None)
    assert printer.set_tenant_limits("cora", concurrency=1).tenants == {"cora": TenantSummary(0, 1, 1, None)}
    printer.reset_tenant_limits("cora")
    assert printer.reset_limits().limits == printer.resume().declared
    run.result()
    with pytest.raises(ValueError, match="pause the queue"):
        printer.set_limits(rate=(0, 1))
    with pytest.raises(CallFailed, match="pritner"):
        client.queue("pritner").pause()


def test_progress_ends_with_its_run(client: Client) -> None:
    run = client.workflows("orders")["ending"]
    run.start({"sku": "tea", "count": 1})
    run.signal("shipped", "rail")
    assert [item.event for item in run.progress(int)] == ["value", "ended"]


def test_keys_are_deleted(client: Client) -> None:
    counters = client.durable("counters")
    for key in ["gone/1", "gone/2", "gone/3", "goner"]:
        counters[key].add(1)
    assert [counters.delete("gone/1"), counters.delete("gone/1"), counters.delete_prefix("gone/")] == [True, False, 2]
    assert list(counters.keys("gone")) == ["goner"]
    with pytest.raises(CallFailed, match="empty prefix"):
        counters.delete_prefix("")
    with pytest.raises(CallFailed, match="the id of an event"):
        client.skip_event("changes", "export", "7")


def test_asyncio_runs_a_schedule(ash: str, client: Client, cookie_file: Path) -> None:
    until(client.workflows("prints").matching(status="scheduled").count)

    async def operate() -> None:
        async with aio.Client(ash, cookie_file=cookie_file) as luck:
            prints = luck.workflows("prints")
            calendar = prints["calendar"]
            assert await calendar.pause()
            assert await calendar.set_overlap("wait")
            assert await calendar.run_now()
            schedule = (await calendar.describe()).schedule
            assert schedule is not None
            assert (schedule.line, schedule.overlap, schedule.is_paused) == ("CRON_TZ=UTC 0 0 1 1 *", "wait", True)
            runs = prints.matching(prefix="calendar/")
            await asyncio.to_thread(until, client.workflows("prints").matching(prefix="calendar/").count)
            assert [key async for key in runs.keys()] == [schedule.past[0].key]  # noqa: SIM118
            assert (await calendar.resume()).is_changed
            assert (await runs.delete()).changed == 1
            assert not (await luck.queue("printer").describe()).is_paused

    asyncio.run(operate())
