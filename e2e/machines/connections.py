"""Long connections through Services, and whether they survive a cut of the link.

    connections.py serve NAME              responds on port 81 with NAME: to each line, or by itself after the line `read`
    connections.py hold NAMES TARGET...    holds connections until the file `restored` exists, and then checks them

A target is HOST:PORT. It gets an idle, a reading and a writing connection to each of the servers in NAMES, which has commas. With
the prefix `sticky:` it gets new connections throughout instead, and must lead to the same server before and after the cut.
`hold` prints `ready` when the cut may begin.
"""

import asyncio
import contextlib
import pathlib
import sys
import time
from collections.abc import Awaitable

INTERVAL = 0.2
# After a cut of 32 s, TCP's next retransmission can be as far away.
RESUME_WITHIN = 60
# For the probes to find the node again, and for the rules to follow.
SETTLE = 5
ATTEMPTS_MAX = 200
Connection = tuple[asyncio.StreamReader, asyncio.StreamWriter]


def is_restored() -> bool:
    return pathlib.Path("restored").exists()


async def serve(name: str) -> None:
    async def converse(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(OSError), contextlib.closing(writer):
            line = await reader.readline()
            while line:
                writer.write(f"{name} {time.time()}\n".encode())
                await writer.drain()
                if line == b"read\n":
                    await asyncio.sleep(INTERVAL)
                else:
                    line = await reader.readline()

    await (await asyncio.start_server(converse, "0.0.0.0", 81)).serve_forever()


async def exchange(connection: Connection, line: bytes) -> tuple[str, float]:
    """Returns the server's name, and the time of its response."""
    reader, writer = connection
    writer.write(line)
    response = await reader.readline()
    if not response:
        raise ConnectionError("it was closed")
    name, sent = response.decode().split()
    return name, float(sent)


async def connect(target: str) -> tuple[str, Connection]:
    host, port = target.split(":")
    connection = await asyncio.open_connection(host, int(port))
    return (await exchange(connection, b"\n"))[0], connection


async def server_of(target: str) -> str:
    name, (_, writer) = await asyncio.wait_for(connect(target), 2)
    writer.close()
    return name


async def connect_to(target: str, wanted: str) -> Connection:
    for _ in range(ATTEMPTS_MAX):
        name, connection = await connect(target)
        if name == wanted:
            return connection
        connection[1].close()
    sys.exit(f"{target} does not lead to {wanted}")


async def use(connection: Connection, kind: str) -> None:
    """Returns when a response has arrived that was sent after the cut."""
    if kind == "reading":
        connection[1].write(b"read\n")
    while kind == "idle" and not is_restored():
        await asyncio.sleep(INTERVAL)
    while True:
        _, sent = await exchange(connection, b"" if kind == "reading" else b"\n")
        if is_restored() and sent > pathlib.Path("restored").stat().st_mtime + INTERVAL:
            return
        await asyncio.sleep(0 if kind == "reading" else INTERVAL)


async def stick(target: str, before: str) -> None:
    while not is_restored():
        with contextlib.suppress(OSError):
            await server_of(target)
        await asyncio.sleep(1)
    await asyncio.sleep(SETTLE)
    if (after := await server_of(target)) != before:
        raise ConnectionError(f"it now leads to {after}")


async def hold(names: list[str], targets: list[str]) -> None:
    checks: dict[str, Awaitable[None]] = {}
    for target in targets:
        if target.startswith("sticky:"):
            before = await server_of(address := target.removeprefix("sticky:"))
            checks[f"the affinity of {address} to {before}"] = stick(address, before)
            continue
        for name in names:
            for kind in "idle", "reading", "writing":
                checks[f"the {kind} connection through {target} to {name}"] = use(await connect_to(target, name), kind)
    tasks = {what: asyncio.ensure_future(check) for what, check in checks.items()}
    print("ready", flush=True)
    while not is_restored():
        await asyncio.sleep(INTERVAL)
    await asyncio.wait(tasks.values(), timeout=RESUME_WITHIN)
    results = {what: task.exception() if task.done() else "it hangs" for what, task in tasks.items()}
    failures = [f"{what}: {result!r}" for what, result in results.items() if result]
    print(f"{len(tasks) - len(failures)} of {len(tasks)}")
    if failures:
        sys.exit("\n".join(failures))


asyncio.run(serve(sys.argv[2]) if sys.argv[1] == "serve" else hold(sys.argv[2].split(","), sys.argv[3:]))
