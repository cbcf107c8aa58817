"""However a program ends, it ends: nothing hangs, and nothing crashes."""

import os
import subprocess
import sys
import threading
from pathlib import Path

import pytest

from clusterluck import CallFailed, Client
from conftest import Run

CLIENT = """
import os, threading
from clusterluck import Client, Node, aio, Error, CallFailed
luck = Client(os.environ["NODE"], cookie_file=os.environ["COOKIE"])
"""


@pytest.mark.parametrize("times", [4, pytest.param(100, marks=pytest.mark.slow)])
def test_a_program_may_end_without_closing(run: Run, times: int) -> None:
    # Each child ends as an interpreter does, with calls under way in threads that nobody waits for.
    ended = run(
        """
import os, subprocess, sys
program = '''
import os, threading
from clusterluck import Client, Node
class Idle:
    def wait(self): threading.Event().wait()
luck = Client(os.environ["NODE"], cookie_file=os.environ["COOKIE"])
node = Node("gone", cookie_file=os.environ["COOKIE"])
node.serve("idle", Idle())
has_called = threading.Semaphore(0)
def forever():
    try: luck.call("greeter", "count", node="snake")
    finally: has_called.release()
    while True: luck.call("greeter", "count", node="snake")
for target in [lambda: node.call("idle", "wait", node="gone", timeout=60), forever, forever]:
    threading.Thread(target=target, daemon=True).start()
for _ in range(2): has_called.acquire()
'''
at_once = min(4, os.cpu_count() or 1)
for batch in range(0, TIMES, at_once):
    children = [subprocess.Popen([sys.executable, "-c", program], stderr=subprocess.PIPE) for _ in range(at_once)]
    for child in children:
        said = child.communicate(timeout=60)[1].decode()
        assert child.returncode == 0, (child.returncode, said)
        assert "panicked" not in said and "Fatal" not in said, said
print("all have ended")
""".replace("TIMES", str(times)),
        within=300,
    )
    assert ended.stdout == "all have ended\n", ended.stderr


def test_an_event_loop_may_be_closed_with_calls_under_way(run: Run) -> None:
    ended = run(
        """
import asyncio, os
from clusterluck import aio
async def main():
    luck = aio.Client(os.environ["NODE"], cookie_file=os.environ["COOKIE"])
    await luck.__aenter__()
    for _ in range(100): luck._loop.create_task(luck.call("greeter", "count", node="snake"))
    await asyncio.sleep(0)
    return luck
luck = asyncio.run(main())
asyncio.run(main())
print("done")
"""
    )
    assert (ended.stdout, ended.stderr, ended.returncode) == ("done\n", "", 0)


def test_a_call_ends_when_its_node_is_killed(cookie_file: Path) -> None:
    program = """
import os, threading
from clusterluck import Node
class Idle:
    def wait(self):
        print("begun", flush=True)
        threading.Event().wait()
node = Node("victim", cookie_file=os.environ["COOKIE"])
node.serve("idle", Idle())
print(node.address, flush=True)
threading.Event().wait()
"""
    victim = subprocess.Popen(
        [sys.executable, "-c", program],
        env=os.environ | {"COOKIE": str(cookie_file)},
        stdout=subprocess.PIPE,
        text=True,
    )
    assert victim.stdout is not None
    try:
        with Client(victim.stdout.readline().strip(), cookie_file=cookie_file) as luck:
            failures: list[CallFailed] = []

            def wait() -> None:
                try:
                    luck.call("idle", "wait", node="victim", timeout=60)
                except CallFailed as failed:
                    failures.append(failed)

            waiting = threading.Thread(target=wait)
            waiting.start()
            assert victim.stdout.readline() == "begun\n"
            victim.kill()
            waiting.join(20)
            assert [failed.executed for failed in failures] == ["maybe"]
    finally:
        victim.kill()
        victim.communicate()


def test_a_node_closes_while_a_key_waits_for_its_handler_to_move(run: Run) -> None:
    ended = run(
        CLIENT
        + """
import dataclasses
begun = threading.Event()
@dataclasses.dataclass
class Idle:
    def wait(self):
        begun.set()
        threading.Event().wait()
one = Node("one", cookie_file=os.environ["COOKIE"])
two = Node("two", meet=one.address, cookie_file=os.environ["COOKIE"], within=10)
for node in (one, two): node.serve_keyed("idle", Idle)
two.keyed("idle", next(key for key in map(str, range(100)) if two.owners(key) == ["two"])).cast("wait")
begun.wait()
two.close(within=0.4)
"""
    )
    assert ended.returncode == 0 and "panicked" not in ended.stderr, ended.stderr


def test_ctrl_c_ends_a_waiting_call(run: Run) -> None:
    ended = run(
        CLIENT
        + """
import signal
signal.signal(signal.SIGINT, signal.default_int_handler)  # a shell lets what it runs in the background ignore it
class Idle:
    def wait(self):
        os.kill(os.getpid(), signal.SIGINT)
        threading.Event().wait()
node = Node("idle", cookie_file=os.environ["COOKIE"])
node.serve("idle", Idle())
try:
    node.call("idle", "wait", node="idle", timeout=60)
except KeyboardInterrupt:
    print(luck.call("greeter", "hello", "Ada", node="snake"))
"""
    )
    assert (ended.stdout, ended.returncode) == ("bonjour Ada\n", 0), ended.stderr


def test_threads_share_clients(run: Run) -> None:
    ended = run(
        CLIENT
        + """
other = Client(os.environ["NODE"], cookie_file=os.environ["COOKIE"])
def ask(client):
    for n in range(200): assert client.call("greeter", "hello", str(n), node="snake") == f"bonjour {n}"
threads = [threading.Thread(target=ask, args=[client]) for client in (luck, other, luck, other)]
for thread in threads: thread.start()
for thread in threads: thread.join()
print("done")
"""
    )
    # What fails in a thread is printed, and changes no exit code.
    assert (ended.stdout, ended.stderr, ended.returncode) == ("done\n", "", 0)


def test_a_forked_child_makes_a_client_of_its_own(run: Run) -> None:
    ended = run(
        CLIENT
        + """
import logging, signal, sys
lines = []
log = logging.getLogger("clusterluck")
log.setLevel("INFO")
log.addFilter(lambda record: lines.append(record.getMessage()))
node = Node("parent", cookie_file=os.environ["COOKIE"])
child = os.fork()
if child == 0:
    signal.alarm(25)
    luck.close()
    with Client(os.environ["NODE"], cookie_file=os.environ["COOKIE"]) as own:
        print(own.call("greeter", "hello", "Bob", node="snake"), flush=True)
    with Node("one", cookie_file=os.environ["COOKIE"]) as one:
        with Node("two", meet=one.address, cookie_file=os.environ["COOKIE"], within=10):
            while not any("a member is up member=two" in line for line in lines): pass
    sys.exit(7)
print(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]))
print(luck.call("greeter", "hello", "Ada", node="snake"))
"""
    )
    said = "bonjour Bob\n7\nbonjour Ada\n"
    assert (ended.stdout, ended.returncode) == (said, 0), ended.stderr
