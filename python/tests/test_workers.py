"""Web servers with several worker processes, which fork after they have imported the application."""

from pathlib import Path

import pytest

from clusterluck import Error
from conftest import NodeOf, Run
from test_coroutines import Counter

FORKING = """
import asyncio, os, signal, sys
from clusterluck import CallFailed, Client, Node, aio

def in_child(work):
    child = os.fork()
    if child == 0:
        signal.alarm(25)
        work()
        sys.exit(0)
    assert os.waitpid(child, 0)[1] == 0

def failure(work):
    try:
        work()
    except CallFailed as failed:
        print(failed, flush=True)
"""


def test_a_client_and_its_handles_work_in_forked_children(run: Run, node_of: NodeOf, tmp_path: Path) -> None:
    bank = node_of("bank", data_dir=tmp_path, durable="bank", shards=1)
    bank.serve_durable("counters", Counter)
    bank.serve_keyed("keyed", Counter)
    bank.wait_for_store(60)
    ended = run(
        FORKING
        + f"""
from concurrent.futures import ThreadPoolExecutor
luck = Client({bank.address!r}, cookie_file=os.environ["COOKIE"])
unopened = aio.Client({bank.address!r}, cookie_file=os.environ["COOKIE"])
counters, keyed, flags = luck.durable("counters"), luck.keyed("keyed")["ada"], luck.registers("flags")
ada, order, parent = counters["ada"], luck.workflows("orders")["17"], luck.id
ada.add(1)

async def in_asyncio():
    async with unopened:
        return await unopened.durable("counters")["ada"].add(1)

def work():
    with ThreadPoolExecutor(4) as pool:
        (own,) = set(pool.map(lambda _: luck.id, range(4)))
    assert own != parent
    flags.set("worker", own)
    assert list(counters.keys()) == ["ada"] and list(order.journal()) == []
    print(ada.add(1), asyncio.run(in_asyncio()), keyed.add(1), flush=True)

in_child(work)
in_child(lambda: (luck.members(), in_child(work)))
in_child(luck.close)
print(ada.add(1), luck.id == parent)
"""
    )
    assert (ended.stdout, ended.returncode) == ("2 3 1\n4 5 2\n6 True\n", 0), ended.stderr


def test_a_child_reports_what_it_cannot_use(run: Run) -> None:
    ended = run(
        FORKING
        + """
node = Node("parent", cookie_file=os.environ["COOKIE"])
closed, orphan = (Client(node.address, cookie_file=os.environ["COOKIE"], within=1) for _ in range(2))
closed.close()
events = orphan.events()
for work in (node.members, node.run, lambda: node.call("a", "b", node="parent"), lambda: next(events), closed.members):
    in_child(lambda: failure(work))
node.close()
in_child(lambda: failure(orphan.members))
"""
    )
    *of_parent, closed, orphan = ended.stdout.splitlines()
    assert len(of_parent) == 4, ended.stderr
    assert all("belongs to the parent process" in line and "`Client`" in line for line in of_parent)
    assert closed == "it is closed (executed: no)"
    assert orphan.startswith("cannot reconnect after a fork: ")
    assert orphan.endswith("(executed: no)")


@pytest.mark.parametrize("shares_port", [False, True])
def test_a_second_worker_that_opens_a_nodes_folder_is_told_to_use_a_client(
    node_of: NodeOf, tmp_path: Path, shares_port: bool
) -> None:
    first = node_of("one", data_dir=tmp_path, durable="one", shards=1)
    listen = first.address if shares_port else "127.0.0.1:0"
    with pytest.raises(Error, match=r"in use.*give each worker a `Client`"):
        node_of("one", data_dir=tmp_path, durable="one", shards=1, listen=listen)
