#!/usr/bin/env python3
"""Tests the store at a large size, and before that at a tenth of it.

three: under `chaos run --endpoints`, a follower loses its disk. A backup is saved, restored and compared, the follower is
       replaced, and the leader is killed. In this order the disk holds the fewest copies at a time.
one:   a member is filled, killed and read in a cgroup that limits its memory, page cache included. Needs root.

Fails if data differs, the chaos run does not pass, a heap reaches 512 MB, a restart takes 3 s, or a step takes over 12 times
its time at a tenth. Everything runs on loopback, in a directory under TMPDIR that is removed; a failure keeps the logs.
"""

import argparse
import contextlib
import hashlib
import http.client
import itertools
import json
import os
import random
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.dont_write_bytecode = True
from back import require
from move import CLIENT_PORT, ERRORS, PEER_PORT, Failure, encode, request, say, wait_for
from unary_grpc import Connection, field

MB, GB, MIB = 10**6, 10**9, 1 << 20
HEAP_MAX, RESTART_SECONDS_MAX, GROWTH_MAX = 512 * MB, 3, 12
STEP_SECONDS_MAX = 3600
# For each half: the size to test, the copies of it that the disk holds at most, and the members whose Raft logs need space.
HALVES = {"three": (9 * GB, 4.1, 3), "one": (24 * GB, 1.2, 1)}
LOG_BYTES = 200 * MB
# A run stops when less than this is free.
FREE_MIN = 1 * GB
VALUE_BYTES, POOL_VALUES = 4000, 25_013
TXN_PUTS, WRITERS, READS = 100, 3, 2000
# The fill saturates the machine, so that a request can time out.
FILL_FAILURES_MAX = 10
SAMPLE_SECONDS = 0.05
# A fault of the chaos run only names its member in a file, and lasts until this script has removed that file.
FAULT = """\
- name: {name}
  target: {target}
  start: echo "$CHAOS_NAME" >member; mv member {name}.fault; while [ -e {name}.fault ]; do sleep 0.1; done
  for: 1s
  timeout: 1h
"""


class Data:
    """Keys in random order, with random values that repeat only after 100 MB."""

    pool = None

    def __init__(self, size):
        self.keys = max(size // VALUE_BYTES // TXN_PUTS, 1) * TXN_PUTS
        Data.pool = Data.pool or os.urandom(VALUE_BYTES * POOL_VALUES)

    def key(self, number):
        return b"/large/" + hashlib.blake2b(b"%d" % number, digest_size=8).hexdigest().encode()

    def value(self, number):
        start = number % POOL_VALUES * VALUE_BYTES
        return self.pool[start : start + VALUE_BYTES]

    def fill(self, member):
        firsts, failures = itertools.count(0, TXN_PUTS), itertools.count(1)
        # An element of TxnRequest.success with a put. All keys and values have the same lengths, so the bytes around them are fixed.
        key, value = self.key(0), self.value(0)
        before_key, before_value = field(2, field(2, field(1, key) + field(2, value)))[: -len(value)].split(key)
        # After freeing a block this large, glibc keeps the requests' buffers, and page faults no longer take half of the client's time.
        bytearray(16 * MIB)

        def write(_):
            with contextlib.closing(Connection(member.host, CLIENT_PORT, STEP_SECONDS_MAX)) as connection:
                while (first := next(firsts)) < self.keys:
                    puts = [(before_key, self.key(number), before_value, self.value(number)) for number in range(first, first + TXN_PUTS)]
                    while not connection.call("/etcdserverpb.KV/Txn", b"".join(itertools.chain(*puts))):
                        say("  a transaction of the fill has failed, and is repeated")
                        require(next(failures) < FILL_FAILURES_MAX, f"{FILL_FAILURES_MAX} transactions of the fill have failed")
                        time.sleep(1)

        writers = ThreadPoolExecutor(WRITERS)
        try:
            list(writers.map(write, range(WRITERS)))
        finally:
            firsts = itertools.repeat(self.keys)
            writers.shutdown(wait=False)

    def check(self, member):
        """Counts the keys, and compares a sample of the values."""
        everything = {"key": encode("/large/"), "range_end": encode("/large0"), "count_only": True}
        count = int(member.call("kv/range", everything).get("count", 0))
        require(count == self.keys, f"{member.name} has {count} keys instead of {self.keys}")
        with contextlib.closing(member.connect()) as connection:
            for number in random.choices(range(self.keys), k=READS):
                found = json.loads(request(connection, "/v3/kv/range", {"key": encode(self.key(number))})).get("kvs", [])
                require([it["value"] for it in found] == [encode(self.value(number))], f"{member.name} has lost the value of key {number}")


class Cgroup(contextlib.AbstractContextManager):
    """A memory cgroup of version 1 or 2, without swap."""

    def __init__(self):
        root = Path("/sys/fs/cgroup")
        self.is_v2 = (root / "cgroup.controllers").exists()
        self.path = (root if self.is_v2 else root / "memory") / f"fairlead-large-{os.getpid()}"
        self.path.mkdir()
        self.wrapper = ["sh", "-c", 'echo $$ >"$0" && exec "$@"', self.path / "cgroup.procs"]

    def __exit__(self, *_):
        wait_for(f"the removal of {self.path}", lambda: self.path.rmdir() is None, 10)

    def limit(self, size):
        (self.path / ("memory.max" if self.is_v2 else "memory.limit_in_bytes")).write_text(str(size))
        with contextlib.suppress(FileNotFoundError, PermissionError):
            (self.path / ("memory.swap.max" if self.is_v2 else "memory.swappiness")).write_text("0")

    def field(self, file, name):
        return int(dict(line.split() for line in (self.path / file).read_text().splitlines())[name])

    def cache(self):
        return self.field("memory.stat", "file" if self.is_v2 else "cache")

    def used(self):
        return int((self.path / ("memory.current" if self.is_v2 else "memory.usage_in_bytes")).read_text())

    def probe(self, file):
        """Checks that the page cache counts, and is held to a limit: a process writes three times as much as that."""
        self.limit(32 * MIB)
        subprocess.run([*self.wrapper, "dd", "if=/dev/zero", f"of={file}", "bs=1M", "count=96", "oflag=dsync", "status=none"], check=True)
        cache = self.cache()
        file.unlink()
        require(8 * MIB < cache <= 32 * MIB, f"with a limit of 32 MiB, writing 96 MiB left {cache} bytes in the cgroup's page cache")


class Member:
    def __init__(self, run, number):
        self.run, self.name, self.host = run, f"m{number}", f"127.76.{os.getpid() % 256}.{number}"
        self.url, self.peer = f"http://{self.host}:{CLIENT_PORT}", f"http://{self.host}:{PEER_PORT}"
        self.data, self.process = run.data_directory / self.name, None

    def identity(self, cluster):
        initial = ",".join(f"{member.name}={member.peer}" for member in cluster)
        return [f"--name={self.name}", f"--data-dir={self.data}", f"--initial-advertise-peer-urls={self.peer}", f"--initial-cluster={initial}"]

    def start(self, cluster, *flags):
        urls = [f"--listen-client-urls={self.url}", f"--advertise-client-urls={self.url}", f"--listen-peer-urls={self.peer}"]
        quota = f"--quota-backend-bytes={2 * self.run.size + 2 * GB}"
        self.process = self.run.spawn(self.name, "store", *self.identity(cluster), *urls, quota, *flags)

    def wait_until_serving(self):
        def serves():
            require(self.process.poll() is None, f"{self.name} has exited with status {self.process.returncode}")
            return self.revision()

        wait_for(f"{self.name} to serve", serves, STEP_SECONDS_MAX)

    def kill(self):
        require(self.process.poll() is None, f"{self.name} has exited with status {self.process.returncode}")
        self.process.kill()
        self.process.wait()

    def destroy(self):
        self.kill()
        shutil.rmtree(self.data)

    def connect(self):
        return http.client.HTTPConnection(self.host, CLIENT_PORT, timeout=STEP_SECONDS_MAX)

    def call(self, path, body):
        with contextlib.closing(self.connect()) as connection:
            return json.loads(request(connection, f"/v3/{path}", body))

    def revision(self):
        return int(self.call("kv/range", {"key": encode("/")})["header"]["revision"])

    def is_leader(self):
        status = self.call("maintenance/status", {})
        return status.get("leader") == status["header"]["member_id"]

    def hash(self, revision):
        return self.call("maintenance/hashkv", {"revision": revision})["hash"]

    def compact(self):
        self.call("kv/compaction", {"revision": self.revision(), "physical": True})


class Run(contextlib.ExitStack):
    """One half at one size. Its processes and data end with the `with` block."""

    def __init__(self, settings, directory, size):
        super().__init__()
        self.settings, self.directory, self.size, self.data = settings, directory, size, Data(size)
        self.data_directory, self.wrapper = directory / "data", []
        # The seconds and the peak heap of each step, by its name.
        self.steps, self.processes, self.heap = {}, [], 0
        self.free_before = self.free_least = shutil.disk_usage(directory.parent).free

    def __enter__(self):
        self.data_directory.mkdir(parents=True)
        self.callback(shutil.rmtree, self.data_directory)
        stopped = threading.Event()
        self.callback(stopped.set)
        threading.Thread(target=self.sample, args=[stopped], daemon=True).start()
        return self

    def sample(self, stopped):
        while not stopped.wait(SAMPLE_SECONDS):
            for process in [it for it in self.processes if it.returncode is None]:
                with contextlib.suppress(OSError, IndexError):
                    kib = Path(f"/proc/{process.pid}/status").read_text().split("RssAnon:")[1].split()[0]
                    self.heap = max(self.heap, int(kib) * 1024)
            self.free_least = min(self.free_least, shutil.disk_usage(self.directory).free)
            if self.free_least < FREE_MIN:
                say(f"less than {FREE_MIN / GB:g} GB of the disk is free: stopping")
                signal.pthread_kill(threading.main_thread().ident, signal.SIGTERM)
                return

    def spawn(self, name, *arguments, is_measured=True):
        with open(self.directory / f"{name}.log", "ab") as log:
            command = [*self.wrapper, self.settings.binary, *arguments]
            process = subprocess.Popen(command, cwd=self.directory, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        self.callback(process.wait)
        self.callback(process.kill)
        if is_measured:
            self.processes.append(process)
        return process

    def finish(self, name, process):
        status = process.wait(STEP_SECONDS_MAX)
        require(status == 0, f"{name} has exited with status {status}; see {self.directory / name}.log")

    def command(self, name, *arguments):
        self.finish(name, self.spawn(name, *arguments))

    def evict(self):
        """Takes the data out of the page cache. Otherwise the tenth would be read from memory, and the full size from the disk."""
        for directory, _, names in os.walk(self.data_directory):
            for name in names:
                with contextlib.suppress(FileNotFoundError), open(Path(directory, name), "rb") as file:
                    os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)

    @contextlib.contextmanager
    def step(self, name):
        """The heap is that of the largest member or command, since the step before."""
        self.evict()
        begun = time.monotonic()
        yield
        seconds = time.monotonic() - begun
        time.sleep(2 * SAMPLE_SECONDS)
        self.steps[name], self.heap = (seconds, self.heap), 0
        disk = (self.free_before - self.free_least) / GB
        say(f"  {name}: {seconds:.2f} s, heap {self.steps[name][1] / MB:.0f} MB; at most {disk:.2f} GB of disk so far")

    @contextlib.contextmanager
    def fault(self, name, chaos, members):
        """Waits until the chaos run starts that fault, and yields its member."""
        file = self.directory / f"{name}.fault"
        self.callback(file.unlink, missing_ok=True)
        wait_for(f"the fault {name}", lambda: file.exists() or chaos.poll() is not None, STEP_SECONDS_MAX)
        require(file.exists(), f"the chaos run has exited with status {chaos.returncode}; see {self.directory}/chaos.log")
        yield next(member for member in members if member.name == file.read_text().strip())
        file.unlink()


def three(run):
    members, restored = [Member(run, number) for number in (1, 2, 3)], Member(run, 4)
    endpoints = lambda members: "--endpoints=" + ",".join(member.url for member in members)
    for member in members:
        member.start(members)
    leader = wait_for("a leader", lambda: next(filter(Member.is_leader, members), None), 60)
    with run.step("fill"):
        run.data.fill(leader)
        for member in members:
            member.wait_until_serving()
    if run.settings.compact:
        with run.step("compact"):
            leader.compact()
    faults = FAULT.format(name="lost-disk", target="follower") + FAULT.format(name="killed-leader", target="leader")
    (run.directory / "faults.yml").write_text("faults:\n" + faults)
    chaos = run.spawn("chaos", "chaos", "run", endpoints(members), "--faults=faults.yml", "--rate=100", "--out=.", is_measured=False)

    with run.fault("lost-disk", chaos, members) as lost:
        lost.destroy()
        others, backup = [member for member in members if member is not lost], run.data_directory / "backup.db"
        revision = others[0].revision()
        with run.step("backup"):
            run.command("backup", "snapshot", "save", endpoints(others), backup)
        with run.step("restore"):
            run.command("restore", "snapshot", "restore", backup, *restored.identity([restored]), "--initial-cluster-token=restored")
            backup.unlink()
            restored.start([restored])
            restored.wait_until_serving()
        with run.step("compare the restored member"), ThreadPoolExecutor() as threads:
            expected, found = threads.map(lambda member: member.hash(revision), [others[0], restored])
            require(found == expected, f"at revision {revision}, the restored member's HashKV is {found} instead of {expected}")
            run.data.check(restored)
        restored.destroy()
        with run.step("replace"):
            flags = [endpoints(others), f"--peer-urls={lost.peer}", "--env-file=member.env"]
            replace = run.spawn("replace", "member", "replace", lost.name, *flags)
            wait_for("the learner to be added", lambda: (run.directory / "member.env").exists() or replace.poll() is not None, 120)
            lost.start(members, "--initial-cluster-state=existing")
            run.finish("replace", replace)
            lost.wait_until_serving()

    with run.fault("killed-leader", chaos, members) as leader:
        leader.kill()
        # Long enough for an election, and for the chaos run to notice.
        time.sleep(3)
        with run.step("restart"):
            leader.start(members)
            leader.wait_until_serving()
    with run.step("compare the replaced member"):
        found = lost.hash(revision)
        require(found == expected, f"at revision {revision}, the replaced member's HashKV is {found} instead of {expected}")
    run.finish("chaos", chaos)
    for member in members:
        member.kill()


def one(run):
    limit, member = run.settings.memory * MIB, Member(run, 1)
    cgroup = run.enter_context(Cgroup())
    cgroup.probe(run.data_directory / "probe")
    cgroup.limit(limit)
    run.wrapper = cgroup.wrapper
    member.start([member])
    member.wait_until_serving()
    with run.step("fill"):
        run.data.fill(member)
    member.kill()
    with run.step("restart"):
        member.start([member])
        member.wait_until_serving()
    if run.settings.compact:
        with run.step("compact"):
            member.compact()
    with run.step("read"):
        run.data.check(member)
    require(str(member.process.pid) in (cgroup.path / "cgroup.procs").read_text().split(), "the member is not in the cgroup")
    require(cgroup.used() <= limit, f"the cgroup uses {cgroup.used()} bytes, more than its limit")
    say(f"  the cgroup uses {cgroup.used() // MIB} of {limit // MIB} MiB, {cgroup.cache() // MIB} of them for the page cache")
    member.kill()


def choose_size(settings, half):
    wanted, copies, members = HALVES[half]
    free = shutil.disk_usage(tempfile.gettempdir()).free
    largest = int((free - FREE_MIN - members * LOG_BYTES) / (settings.copies or copies)) // (100 * MB) * (100 * MB)
    size = round(settings.size * GB) if settings.size else min(wanted, largest)
    require(0 < size <= largest, f"{half}: the {free / GB:.1f} GB that are free hold a size of at most {max(largest, 0) / GB:g} GB")
    if not settings.size and size < wanted:
        say(f"{half}: the disk cannot hold a size of {wanted / GB:g} GB; taking {size / GB:g} GB")
    return size


def report(half, small, large):
    """Prints the table of a half, and returns the bounds that it exceeds."""
    print(f"\n| {half}: step | {large.size / GB:g} GB | {small.size / GB:g} GB | ratio | peak heap |\n|---|---:|---:|---:|---:|")
    found = []
    for name, (seconds, heap) in large.steps.items():
        small_seconds, small_heap = small.steps[name]
        print(f"| {name} | {seconds:.2f} s | {small_seconds:.2f} s | {seconds / small_seconds:.1f} | {heap / MB:.0f} MB |")
        if max(heap, small_heap) >= HEAP_MAX:
            found.append(f"{half}: {name}: a heap has reached {max(heap, small_heap) / MB:.0f} MB")
        if name == "restart" and max(seconds, small_seconds) >= RESTART_SECONDS_MAX:
            found.append(f"{half}: a restart took {max(seconds, small_seconds):.1f} s")
        if seconds > GROWTH_MAX * small_seconds:
            found.append(f"{half}: {name} took {seconds / small_seconds:.1f} times as long as at a tenth")
    print(flush=True)
    return found


def positive(text):
    if not 0 < float(text) < 1e6:
        raise ValueError(text)
    return float(text)


def arguments():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", default="bin/etcd", type=os.path.abspath, help="Fairlead, or the store's own binary (bin/etcd)")
    parser.add_argument("--only", choices=HALVES, help="run one half")
    parser.add_argument("--size", type=positive, help="GB of values in each member (9 for three and 24 for one, or the most that the disk can hold)")
    parser.add_argument("--copies", type=positive, help="the disk must hold this many times the size (4.1 for three, 1.2 for one)")
    parser.add_argument("--memory", type=int, default=2048, help="MiB of memory for the lone member (%(default)s)")
    parser.add_argument("--compact", action="store_true", help="add a physical compaction after the fill")
    return parser.parse_args()


def main():
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    settings, found, directory = arguments(), [], None
    try:
        sizes = {half: choose_size(settings, half) for half in ([settings.only] if settings.only else HALVES)}
        require("one" not in sizes or os.geteuid() == 0, "limiting a member's memory needs root; --only three does not")
        directory = Path(tempfile.mkdtemp(prefix="large-"))
        say(f"the logs are in {directory}")
        for half, size in sizes.items():
            runs = []
            for part in size // 10, size:
                say(f"{half}: {part / GB:g} GB")
                with Run(settings, directory / f"{half}-{part}", part) as run:
                    {"three": three, "one": one}[half](run)
                runs.append(run)
            found += report(half, *runs)
    except (Failure, subprocess.SubprocessError, *ERRORS) as failure:
        found.append(str(failure))
    for problem in found:
        print(f"large: {problem}", file=sys.stderr)
    if not found:
        shutil.rmtree(directory)
    sys.exit(1 if found else 0)


if __name__ == "__main__":
    main()
