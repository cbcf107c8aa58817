"""Asks libmemcached, nginx, Redis and librdkafka where 100,000 keys belong, and prints `fleets.txt`.

    apt-get install libmemcached-dev librdkafka-dev nginx redis-server
    python3 fleets.py > fleets.txt

The servers listen on loopback, and nginx is its own upstream. One case needs the right to bind port 80.
The libraries connect to nothing.

A line has a program, a case, the MD5 of all answers, and the configuration. An answer is the index of a server
or a slot, as a little-endian u32. A server is `address,weight` or `address,weight,down`.
"""

import ctypes
import hashlib
import socket
import struct
import subprocess
import tempfile
import time
import zlib
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

# Keys of many lengths, with bytes over 127 and each form of a hash tag. `#` is the key's number.
SHAPES = ["#", "user:#", "{#}.cart", "a{}{#}", "{{#}}", "}#{", "x{#}{y}", "größe-#-é", "/img/#/" + "long" * 16]
KEYS = [SHAPES[number % len(SHAPES)].replace("#", str(number)).encode() for number in range(100_000)]
MEMCACHED_BEHAVIOR_KETAMA_WEIGHTED = 16
PIPELINE = 100


class Server(NamedTuple):
    address: str
    weight: int = 1
    down: bool = False

    def __str__(self) -> str:
        return f"{self.address},{self.weight}" + (",down" if self.down else "")


def libmemcached(servers: list[Server]) -> list[int]:
    library = ctypes.CDLL("libmemcached.so")
    library.memcached_create.restype = ctypes.c_void_p
    client = ctypes.c_void_p(library.memcached_create(None))
    status = library.memcached_behavior_set(client, MEMCACHED_BEHAVIOR_KETAMA_WEIGHTED, ctypes.c_uint64(1))
    assert status == 0
    for server in servers:
        address = server.address if ":" in server.address else f"{server.address}:0"
        host, port = address.encode().rsplit(b":", 1)
        if host.startswith(b"/"):
            status = library.memcached_server_add_unix_socket_with_weight(client, host, server.weight)
        else:
            status = library.memcached_server_add_with_weight(client, host, int(port), server.weight)
        assert status == 0
    owners = [library.memcached_generate_hash(client, key, ctypes.c_size_t(len(key))) for key in KEYS]
    library.memcached_free(client)
    return owners


def librdkafka(partitioner: str, partitions: int) -> list[int]:
    partition = ctypes.CDLL("librdkafka.so")[f"rd_kafka_msg_partitioner_{partitioner}"]
    return [partition(None, key, ctypes.c_size_t(len(key)), partitions, None, None) for key in KEYS]


@contextmanager
def running(command: list[str], config: str) -> Iterator[socket.socket]:
    """Starts a server in a new folder with the file `config`, and connects to its socket `front`."""
    with tempfile.TemporaryDirectory() as folder, socket.socket(socket.AF_UNIX) as connection:
        Path(folder, "config").write_text(config)
        with subprocess.Popen(command, cwd=folder, stdout=subprocess.DEVNULL) as process:
            try:
                while connection.connect_ex(f"{folder}/front") != 0:
                    assert process.poll() is None, f"{command[0]} has exited"
                    time.sleep(0.05)
                connection.settimeout(30)
                yield connection
            finally:
                process.terminate()


def ask(connection: socket.socket, request: bytes) -> list[int]:
    """Sends the request for each key. Each reply has one line `:NUMBER`."""
    answers: list[int] = []
    with connection.makefile("rb") as lines:
        numbers = (int(line[1:]) for line in lines if line.startswith(b":"))
        for start in range(0, len(KEYS), PIPELINE):
            keys = KEYS[start : start + PIPELINE]
            connection.sendall(b"".join(request % key for key in keys))
            answers.extend(next(numbers) for _ in keys)
    return answers


def redis() -> list[int]:
    config = "bind 127.0.0.1\nport 0\nunixsocket front\ncluster-enabled yes\ncluster-port 19999\n"
    with running(["redis-server", "./config"], config) as connection:
        return ask(connection, b"CLUSTER KEYSLOT %s\r\n")


def nginx(servers: list[Server]) -> list[int]:
    upstream = ""
    backends = ""
    for index, server in enumerate(servers):
        upstream += f"server {server.address} weight={server.weight} {'down' if server.down else ''};"
        backends += f'server {{ listen {server.address}; return 200 ":{index}\\n"; }}'
    config = f"""
        daemon off; master_process off; pid pid; events {{}}
        http {{
            access_log off; keepalive_requests 1000000;
            upstream fleet {{ hash $http_key consistent; {upstream} keepalive 128; }}
            {backends}
            server {{
                listen unix:front;
                proxy_http_version 1.1; proxy_set_header Connection ""; proxy_next_upstream off;
                location / {{ proxy_pass http://fleet; }}
            }}
        }}"""
    with running(["nginx", "-p", ".", "-e", "stderr", "-c", "config"], config) as connection:
        return ask(connection, b"GET / HTTP/1.1\r\nHost: fleet\r\nKey: %s\r\n\r\n")


def ketama_points(host: str, port: int) -> Iterator[int]:
    for number in range(39):
        yield from struct.unpack("<4I", hashlib.md5(f"{host}:{port}-{number}".encode()).digest())


def nginx_points(host: str, port: int) -> Iterator[int]:
    point = 0
    for _ in range(160):
        point = zlib.crc32(f"{host}\0{port}".encode() + struct.pack("<I", point))
        yield point


def colliding(points: Callable[[str, int], Iterator[int]]) -> tuple[Server, Server]:
    """Finds two servers with a common point. This only chooses a configuration, and computes no answer."""
    seen: dict[int, Server] = {}
    for port in range(20_000, 30_000):
        server = Server(f"127.0.0.1:{port}")
        for point in points("127.0.0.1", port):
            if seen.setdefault(point, server) != server:
                return seen[point], server
    raise LookupError("no two servers collide")


def fleet(address: str, weights: Iterable[int]) -> list[Server]:
    return [Server(address.format(number), weight) for number, weight in enumerate(weights, 1)]


def libmemcached_cases() -> Iterator[tuple[str, list[Server]]]:
    yield "equal", fleet("10.0.0.{}:11211", [1] * 5)
    yield "unequal", fleet("10.0.0.{}:11212", [1, 2, 3, 5, 8, 13, 21])
    names = ["cache.example", "b.example:11211", "b.example:1121", "::1:11211", "[::2]:11212", "/run/cache:0"]
    yield "names", [Server(name) for name in names]
    yield "huge-and-tiny", fleet("m{}", [4_000_000_000, 2_000_000_001, 167_772_170, 1])
    # In single precision these servers get 156 points instead of 160.
    for count in [25, 61, 100]:
        yield f"rounding-{count}", fleet("m{}", [1] * count)
    yield "rounding-unequal", fleet("m{}", [1, 2, 4, 8, 10])
    one, other = colliding(ketama_points)
    yield "collision", [one, other]
    yield "collision-reversed", [other, one]


def nginx_cases() -> Iterator[tuple[str, list[Server]]]:
    yield "equal", fleet("127.0.84.{}:19001", [1] * 5)
    unequal = fleet("127.0.0.1:1900{}", [1, 2, 3, 5, 8, 13, 500])
    yield "unequal", unequal
    yield "down", [server._replace(down=server.weight in (2, 5)) for server in unequal[:-1]]
    names = ["127.0.84.1", "127.0.84.2:80", "localhost:19001", "[::1]:19002", "unix:a:1", "UNIX:b"]
    yield "names", [Server(name) for name in names]
    one, other = colliding(nginx_points)
    third = Server("127.0.0.1:19001", 4)
    yield "collision", [one, other, third]
    yield "collision-reversed", [other, one, third]
    yield "collision-down", [one._replace(down=True), other, third]


def record(program: str, case: str, answers: list[int], config: Iterable[object]) -> None:
    digest = hashlib.md5(struct.pack(f"<{len(KEYS)}I", *answers)).hexdigest()
    print(program, case, digest, *config, flush=True)


def main() -> None:
    print("# Written by fleets.py, from the answers of these Debian packages:", flush=True)
    packages = ["libmemcached-dev", "librdkafka-dev", "nginx", "redis-server"]
    subprocess.run(["dpkg-query", "--show", "--showformat=# ${Package} ${Version}\n", *packages], check=True)
    print("keys", *SHAPES)
    for case, servers in libmemcached_cases():
        record("libmemcached", case, libmemcached(servers), servers)
    for partitioner, partitions in [("murmur2", 12), ("murmur2", 1_009), ("consistent", 12)]:
        record("librdkafka", partitioner, librdkafka(partitioner, partitions), [partitions])
    record("redis", "keyslot", redis(), [16_384])
    for case, servers in nginx_cases():
        record("nginx", case, nginx(servers), servers)


if __name__ == "__main__":
    main()
