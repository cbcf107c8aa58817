"""Calls between processes of this machine: from Python and from Rust, and beside gRPC and NATS.

    cargo build --release --package xtask --example beside-python
    pip install ./python grpcio nats-py
    python bench/python/calls.py [nats-server]

Every server of the comparison is written in Python, and every client is one event loop that has 500 calls under way.
"""

import asyncio
import os
import secrets
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

from clusterluck import Client, Node, aio

AT_ONCE, CALLS, ROUNDS = 500, 5_000, 5
RUST = Path(__file__).parent.parent.parent / "target/release/examples/beside-python"


class Echo:
    def say(self, text: str) -> str:
        return text


def serve_ours(cookie: str) -> None:
    with Node("snake", cookie_file=cookie) as node:
        node.serve("echo", Echo())
        print(node.address, flush=True)
        sys.stdin.read()


async def serve_grpc(_: str) -> None:
    import grpc

    async def say(request: bytes, _: Any) -> bytes:
        return request

    server = grpc.aio.server()
    methods = {"say": grpc.unary_unary_rpc_method_handler(say)}
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("echo", methods)])
    print(f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}", flush=True)
    await server.start()
    await asyncio.to_thread(sys.stdin.read)


async def serve_nats(address: str) -> None:
    import nats

    async def say(message: Any) -> None:
        await message.respond(message.data)

    connection = await nats.connect(address)
    await connection.subscribe("echo.say", cb=say)
    await connection.flush()
    print(address, flush=True)
    await asyncio.to_thread(sys.stdin.read)


def begin(*command: str) -> tuple["subprocess.Popen[str]", str]:
    """Starts a process that prints where it is, and ends with its input."""
    process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
    assert process.stdout is not None
    return process, process.stdout.readline().strip()


def one_at_a_time(call: Callable[[], object]) -> tuple[int, int]:
    """The median and the 99th percentile, in microseconds."""
    taken = []
    for _ in range(CALLS):
        begun = time.perf_counter()
        call()
        taken.append(time.perf_counter() - begun)
    taken = sorted(taken[CALLS // 10 :])
    return round(taken[len(taken) // 2] * 1e6), round(taken[len(taken) * 99 // 100] * 1e6)


def one_by_one(cookie: str, places: dict[str, str]) -> dict[str, list[tuple[int, int]]]:
    """Each in turn, several times."""

    def rust(way: str, place: str, node: str) -> tuple[int, int]:
        said = subprocess.check_output([RUST, way, cookie, places[place], node, str(CALLS)], text=True).split()
        return int(said[0]), int(said[1])

    with Client(places["rust"], cookie_file=cookie) as luck:
        ways: dict[str, Callable[[], tuple[int, int]]] = {
            "a Python thread, a server in Rust": lambda: one_at_a_time(lambda: luck.call("echo", "say", "hello", node="ash")),
            "a Rust thread, a server in Rust": lambda: rust("waiting", "rust", "ash"),
            "a Rust task, a server in Rust": lambda: rust("typed", "rust", "ash"),
            "a Rust task, a server in Python": lambda: rust("foreign", "ours", "snake"),
        }
        taken: dict[str, list[tuple[int, int]]] = {way: [] for way in ways}
        for _ in range(ROUNDS):
            for way, measure in ways.items():
                taken[way].append(measure())
        return taken


async def at_once(call: Callable[[], Awaitable[object]]) -> float:
    """Calls a second."""

    async def caller() -> None:
        for _ in range(CALLS // AT_ONCE):
            await call()

    begun = time.perf_counter()
    await asyncio.gather(*(caller() for _ in range(AT_ONCE)))
    return CALLS / (time.perf_counter() - begun)


async def compare(cookie: str, places: dict[str, str]) -> dict[str, list[float]]:
    """Each in turn, several times."""
    ways: dict[str, Callable[[], Awaitable[object]]] = {}
    async with aio.Client(places["ours"], cookie_file=cookie) as luck, aio.Client(places["rust"], cookie_file=cookie) as rust:
        ways["clusterluck"] = lambda: luck.call("echo", "say", "hello", node="snake")
        ways["clusterluck, its server in Rust"] = lambda: rust.call("echo", "say", "hello", node="ash")
        if "grpc" in places:
            import grpc

            say = grpc.aio.insecure_channel(places["grpc"]).unary_unary("/echo/say")
            ways["grpcio"] = lambda: say(b"hello")
        if "nats" in places:
            import nats

            connection = await nats.connect(places["nats"])
            ways["nats-py"] = lambda: connection.request("echo.say", b"hello", timeout=30)
        rates: dict[str, list[float]] = {way: [] for way in ways}
        for _ in range(ROUNDS):
            for way, call in ways.items():
                rates[way].append(await at_once(call))
        return rates


def main(nats_server: str | None) -> None:
    with tempfile.TemporaryDirectory() as folder:
        cookie = f"{folder}/cookie"
        os.close(os.open(cookie, os.O_CREAT, 0o600))
        Path(cookie).write_text(secrets.token_hex(32))
        me = [sys.executable, __file__, "--serve"]
        processes: list[subprocess.Popen[str]] = []
        places: dict[str, str] = {}
        commands = {"ours": [*me, "ours", cookie], "rust": [str(RUST), "node", cookie], "grpc": [*me, "grpc", ""]}
        if nats_server:
            ports = f"{folder}/ports"
            os.mkdir(ports)
            hub = subprocess.Popen([nats_server, "-a", "127.0.0.1", "-p", "-1", "--ports_file_dir", ports], stderr=-3, text=True)
            processes.append(hub)
            while not (told := list(Path(ports).glob("*.ports"))) or not told[0].read_text().strip().endswith("}"):
                time.sleep(0.01)
            commands["nats"] = [*me, "nats", told[0].read_text().split('"')[3]]
        for name, command in commands.items():
            process, places[name] = begin(*command)
            processes.append(process)
        try:
            print("one at a time                        median   99 %")
            for way, taken in one_by_one(cookie, places).items():
                median, most = (round(statistics.median(each)) for each in zip(*taken))
                print(f"{way:34}  {median:4} µs  {most:4} µs")
            print(f"\n{AT_ONCE} at once                          calls a second")
            for way, rates in asyncio.run(compare(cookie, places)).items():
                print(f"{way:34}  {statistics.median(rates):10,.0f}")
        finally:
            for process in reversed(processes):
                process.kill()


if __name__ == "__main__":
    if sys.argv[1:2] == ["--serve"]:
        name, argument = sys.argv[2:]
        if name == "ours":
            serve_ours(argument)
        else:
            asyncio.run({"grpc": serve_grpc, "nats": serve_nats}[name](argument))
    else:
        main(sys.argv[1] if sys.argv[1:] else None)
