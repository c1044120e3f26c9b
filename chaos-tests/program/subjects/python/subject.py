"""A replica for `fairlead chaos run program`, on aetcd: it takes part in an election, and caches a prefix.

It is correct unless --mistake turns on a deliberate bug. See docs/chaos/testing-a-program.md.
"""

import argparse
import asyncio
import contextlib
import hashlib
import itertools
import logging
import os
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import TextIO
from urllib.parse import urlsplit

import aetcd  # type: ignore[import-not-found, unused-ignore]

MISTAKES = ["unfenced-write", "unchecked-campaign", "watch-from-now", "relist-keeps-deleted"]
TTL_SECONDS = 2
REQUEST_SECONDS = 5
RETRY_SECONDS = 0.1
WRITE_SECONDS = 0.1
REPORT_SECONDS = 0.2


class Deposed(Exception):
    """The replica's election key is gone."""


@dataclass
class Candidate:
    """Takes part in an election with the keys of etcd's Go client: the oldest key under the name leads."""

    prefix: str
    mistake: str | None
    report: TextIO

    async def campaign_and_lead(self, client: aetcd.Client) -> None:
        """Each attempt has its own lease, so a failed one leaves no key in the queue."""
        name = f"{self.prefix}election"
        lease = await client.lease(TTL_SECONDS)
        renewing = asyncio.create_task(renew(lease))
        try:
            key = f"{name}/{lease.id:x}".encode()
            token = (await client.put(key, b"", lease=lease)).header.revision
            await self.wait_until_oldest(client, f"{name}/".encode(), token)
            for count in itertools.count():
                await self.write(client, key, token, count)
                self.report.write(f"act {name} {token}\n")
                await asyncio.sleep(WRITE_SECONDS)
        finally:
            renewing.cancel()
            with contextlib.suppress(aetcd.ClientError):
                await lease.revoke()

    async def wait_until_oldest(self, client: aetcd.Client, queue: bytes, token: int) -> None:
        while True:
            listed = await client.get_prefix(queue)
            keys = {kv.create_revision: kv.key for kv in listed}
            if token not in keys and self.mistake != "unchecked-campaign":
                raise Deposed
            older = [revision for revision in keys if revision < token]
            if not older:
                return
            await client.watch_once(keys[max(older)], start_revision=listed.header.revision + 1)

    async def write(self, client: aetcd.Client, key: bytes, token: int, count: int) -> None:
        state, value = f"{self.prefix}state".encode(), f"{token}:{count}".encode()
        if self.mistake == "unchecked-campaign" and count == 0:
            # "No older key is left, so we lead."
            await client.put(state, value)
        elif self.mistake == "unfenced-write":
            # "We check that we still lead before each write."
            if await client.get(key) is None:
                raise Deposed
            await client.put(state, value)
        else:
            txn = client.transactions
            is_owner, _ = await client.transaction([txn.create(key) == token], [txn.put(state, value)], [])
            if not is_owner:
                raise Deposed


async def renew(lease: aetcd.Lease) -> None:
    """Ends when the lease is gone. The candidate learns that from its next request."""
    while True:
        await asyncio.sleep(TTL_SECONDS / 4)
        with contextlib.suppress(aetcd.ClientError):
            response = await lease.refresh()
            if response is not None and response.TTL <= 0:
                return


@dataclass
class Cache:
    prefix: bytes
    mistake: str | None
    keys: dict[bytes, bytes] = field(default_factory=dict)
    revision: int = 0
    changed: asyncio.Event = field(default_factory=asyncio.Event)

    async def list_and_watch(self, client: aetcd.Client) -> None:
        """aetcd does not resume a watch, so each error leads to a new list."""
        listed = await client.get_prefix(self.prefix)
        if self.mistake != "relist-keeps-deleted":
            self.keys.clear()
        self.keys.update((kv.key, kv.value) for kv in listed)
        self.revision = listed.header.revision
        self.changed.set()
        start = None if self.mistake == "watch-from-now" else self.revision + 1
        async for event in await client.watch_prefix(self.prefix, start_revision=start):
            if event.kind == aetcd.EventKind.DELETE:
                self.keys.pop(event.kv.key, None)
            else:
                self.keys[event.kv.key] = event.kv.value
            self.revision = event.kv.mod_revision
            self.changed.set()

    async def keep_reporting(self, report: TextIO) -> None:
        """A task of its own sees only whole revisions: the loop above does not yield between the events of one response."""
        await self.changed.wait()
        while True:
            self.changed.clear()
            digest = hashlib.sha256(b"".join(b"%b\n%b\n" % item for item in sorted(self.keys.items())))
            report.write(f"cache {self.revision} {digest.hexdigest()}\n")
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self.changed.wait(), REPORT_SECONDS)


async def forever(endpoints: list[str], attempt: Callable[[aetcd.Client], Awaitable[None]]) -> None:
    """A client of aetcd has one endpoint, so each attempt takes the next."""
    for url in map(urlsplit, itertools.cycle(endpoints)):
        try:
            async with aetcd.Client(url.hostname, url.port, timeout=REQUEST_SECONDS) as client:
                await attempt(client)
        except (aetcd.ClientError, Deposed) as error:
            logging.warning("%s at %s: %r", attempt.__name__, url.netloc, error)
        await asyncio.sleep(RETRY_SECONDS)


async def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--mistake", choices=MISTAKES, help="a deliberate bug")
    mistake = parser.parse_args().mistake
    if missing := [name for name in ("CHAOS_ENDPOINTS", "CHAOS_PREFIX", "CHAOS_REPORT") if not os.environ.get(name)]:
        parser.error(f"{missing[0]} is not set; start this program through `fairlead chaos run program`")
    endpoints, prefix = os.environ["CHAOS_ENDPOINTS"].split(","), os.environ["CHAOS_PREFIX"]
    with open(os.environ["CHAOS_REPORT"], "a", buffering=1) as report:
        cache = Cache(f"{prefix}data/".encode(), mistake)
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(forever(endpoints, Candidate(prefix, mistake, report).campaign_and_lead))
            tasks.create_task(forever(endpoints, cache.list_and_watch))
            tasks.create_task(cache.keep_reporting(report))


if __name__ == "__main__":
    asyncio.run(main())
