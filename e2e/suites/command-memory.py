#!/usr/bin/env python3
"""Measures the memory that one small command costs the members of a cluster, for the table in docs/store/sizing.md.

usage: command-memory.py [--rounds N] PROGRAM...

Each PROGRAM takes etcd's flags. Three members on loopback are filled with 50 MB, and each command runs on a newly started copy of
them. A figure is the growth of a member's peak resident memory, without pages of files, as the median of the rounds. The first is
of the member that responds, and the second the higher one of the two others. Linux only.
"""

import argparse
import contextlib
import os
import socket
import statistics
import struct
import subprocess
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from unary_grpc import INITIAL_WINDOW_SIZE, SETTINGS, Connection, field, frame

LARGE_KEYS, LARGE_BYTES = [b"large/%03d" % number for number in range(100)], 300_000
SMALL_KEYS, SMALL_BYTES = [b"small/%05d" % number for number in range(50_000)], 400
TXN_PUTS, LEASE = 100, 1
PATIENCE_SECONDS = 120
# For what a start or a command leaves to the background.
SETTLE_SECONDS = 2
# The fields of a RequestOp.
GET, PUT = 1, 2
KV, LEASES = "/etcdserverpb.KV/", "/etcdserverpb.Lease/"


def number(tag: int, value: int) -> bytes:
    """A protobuf field with a varint."""
    out = [tag << 3]
    while value > 127:
        out.append(value & 127 | 128)
        value >>= 7
    return bytes([*out, value])


def txn(kind: int, requests: list[bytes]) -> bytes:
    return b"".join(field(2, field(kind, request)) for request in requests)


def prefix(name: bytes) -> bytes:
    return b"".join([field(1, name + b"/"), field(2, name + b"0")])


def commands() -> dict[str, tuple[str, bytes]]:
    """The method and the request of each row."""
    put = txn(PUT, [field(1, b"k")])
    # Every value is greater than the empty one.
    compare = field(1, number(1, 1) + number(2, 3) + field(3, b"large/") + b"\x82\x04\x06large0")
    revision = 1 + len(LARGE_KEYS) + len(SMALL_KEYS) // TXN_PUTS
    return {
        "a put": (KV + "Put", field(1, b"k")),
        "a lease grant": (LEASES + "LeaseGrant", number(1, 60)),
        "a Txn with a put and four gets of the large values": (KV + "Txn", put + txn(GET, 4 * [prefix(b"large")])),
        "a Txn that compares them": (KV + "Txn", compare + put),
        "a Txn that overwrites them, with `prev_kv`": (
            KV + "Txn",
            txn(PUT, [field(1, key) + number(4, 1) for key in LARGE_KEYS]),
        ),
        "a Txn that puts them with `ignore_value`": (
            KV + "Txn",
            txn(PUT, [field(1, key) + number(5, 1) for key in LARGE_KEYS]),
        ),
        "a delete of them": (KV + "DeleteRange", prefix(b"large")),
        "the same with `prev_kv`": (KV + "DeleteRange", prefix(b"large") + number(3, 1)),
        "a delete of the small values": (KV + "DeleteRange", prefix(b"small")),
        "a revoke of their lease": (LEASES + "LeaseRevoke", number(1, LEASE)),
        "a compaction": (KV + "Compact", number(1, revision) + number(2, 1)),
    }


def call(port: int, method: str, request: bytes) -> None:
    with contextlib.closing(Connection("127.0.0.1", port, PATIENCE_SECONDS)) as connection:
        # For responses of any size.
        connection.socket.sendall(frame(SETTINGS, 0, 0, struct.pack(">HI", INITIAL_WINDOW_SIZE, 2**31 - 1)))
        if not connection.call(method, request):
            raise ConnectionError(f"{method} has failed at port {port}")


def catch_up(ports: list[int]) -> None:
    """Waits until each member has applied all that is committed."""
    deadline = time.monotonic() + PATIENCE_SECONDS
    for port in ports:
        while True:
            try:
                call(port, KV + "Range", field(1, b"k"))
                break
            except OSError:
                if time.monotonic() > deadline:
                    raise
                time.sleep(0.2)
    time.sleep(SETTLE_SECONDS)


@contextlib.contextmanager
def cluster(program: str, data: Path, clients: list[int], peers: list[int]) -> Iterator[list[int]]:
    """Runs three members, and yields their pids."""
    initial = ",".join(f"m{n}=http://127.0.0.1:{peer}" for n, peer in enumerate(peers))
    with contextlib.ExitStack() as stack:
        pids = []
        for n, (client, peer) in enumerate(zip(clients, peers, strict=True)):
            flags = [f"--name=m{n}", f"--data-dir={data}/m{n}", f"--initial-cluster={initial}", "--log-level=error"]
            flags += [f"--{flag}-client-urls=http://127.0.0.1:{client}" for flag in ("listen", "advertise")]
            flags += [f"--{flag}-peer-urls=http://127.0.0.1:{peer}" for flag in ("listen", "initial-advertise")]
            process = stack.enter_context(subprocess.Popen([program, *flags]))
            stack.callback(process.terminate)
            pids.append(process.pid)
        catch_up(clients)
        yield pids


def fill(port: int) -> None:
    call(port, LEASES + "LeaseGrant", number(1, 86_400) + number(2, LEASE))
    for key in LARGE_KEYS:
        call(port, KV + "Put", field(1, key) + field(2, os.urandom(LARGE_BYTES)))
    for first in range(0, len(SMALL_KEYS), TXN_PUTS):
        keys = SMALL_KEYS[first : first + TXN_PUTS]
        call(
            port,
            KV + "Txn",
            txn(PUT, [field(1, key) + field(2, os.urandom(SMALL_BYTES)) + number(3, LEASE) for key in keys]),
        )


def peak_megabytes(pid: int) -> float:
    """The peak since the last call, without the pages of files."""
    status = dict(line.split(":", 1) for line in Path(f"/proc/{pid}/status").read_text().splitlines())
    Path(f"/proc/{pid}/clear_refs").write_text("5")
    return (int(status["VmHWM"].split()[0]) - int(status["RssFile"].split()[0])) * 1024 / 1e6


def measure(program: str, rounds: int) -> Iterator[str]:
    """Yields the row of each command."""
    with contextlib.ExitStack() as stack:
        ports = [stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(6)]
    clients, peers = ports[:3], ports[3:]
    with tempfile.TemporaryDirectory() as filled:
        with cluster(program, Path(filled), clients, peers):
            fill(clients[0])
            catch_up(clients)
        for name, (method, request) in commands().items():
            growths = []
            for _ in range(rounds):
                with tempfile.TemporaryDirectory() as copy:
                    subprocess.run(["cp", "-a", "--sparse=always", f"{filled}/.", copy], check=True)
                    with cluster(program, Path(copy), clients, peers) as pids:
                        for pid in pids:
                            peak_megabytes(pid)
                        before = [peak_megabytes(pid) for pid in pids]
                        call(clients[0], method, request)
                        catch_up(clients)
                        first, *others = (
                            max(0, peak_megabytes(pid) - was) for pid, was in zip(pids, before, strict=True)
                        )
                growths.append((first, max(others)))
            responding, other = (statistics.median(column) for column in zip(*growths, strict=True))
            yield f"| {name} | {responding:.0f} / {other:.0f} |"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("programs", nargs="+", metavar="PROGRAM")
    arguments = parser.parse_args()
    for program in arguments.programs:
        print(f"{program}: MB at the member that responds / at another")
        for row in measure(program, arguments.rounds):
            print(row, flush=True)


if __name__ == "__main__":
    main()
