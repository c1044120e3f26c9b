#!/usr/bin/env python3
"""Tests the store with a large size of distinct pods, and before that with a tenth of it. Each pod is written once, and then a
tenth of them is updated. `store-bench pods` does the writing and reading.

three: under `chaos run --endpoints`, a follower loses its disk. A backup is saved, restored and compared, the follower is
       replaced, and the leader is killed. In this order the disk holds the fewest copies at a time.
one:   a member is filled, killed, listed, compacted, backed up and restored in a cgroup that limits its memory, page cache
       included. At a tenth of the size it has a tenth of the page cache. Needs root.

Fails if the disk is too small, data differs, the chaos run does not pass, a heap reaches 512 MB, a restart takes 5 s, or a step
takes over 15 times its time at a tenth. Everything runs on loopback, in directories under TMPDIR that are removed. A failure keeps
the logs. If a step of `one` fails or is interrupted, its data is kept too, and the same command resumes at that step.
"""

import argparse
import contextlib
import fcntl
import http.client
import json
import os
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

MB, GB, MIB = 10**6, 10**9, 1 << 20
HEAP_MAX, RESTART_SECONDS_MAX, GROWTH_MAX = 512 * MB, 5, 15
STEP_SECONDS_MAX = 4 * 3600
# For each half: the size to test, the copies of it that the disk holds at most, and the members whose Raft logs need space.
# A member's state takes at most 0.15 copies, and twice that in a compaction or a restore. A backup takes as much as the state.
# The lone member's writer is not paced, so its history takes up to half a copy.
HALVES = {"three": (30 * GB, 1.0, 3), "one": (100 * GB, 0.55, 1)}
LOG_BYTES = 200 * MB
# A run stops when less than this is free.
FREE_MIN = 1 * GB
SAMPLE_SECONDS, COMPACTION_SECONDS = 0.05, 5
# A fault of the chaos run only names its member in a file, and lasts until this script has removed that file.
FAULT = """\
- name: {name}
  target: {target}
  start: echo "$CHAOS_NAME" >member; mv member {name}.fault; while [ -e {name}.fault ]; do sleep 0.1; done
  for: 1s
  timeout: 1h
"""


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

    def limit_cache(self, size, share):
        """Limits the page cache to a share of what `size` leaves beside the heap. Call it again whenever the heap may have changed."""
        heap = min(self.field("memory.stat", "anon" if self.is_v2 else "rss"), size)
        # A heap that outgrows this limit waits for the next call, instead of being killed.
        if not self.is_v2:
            (self.path / "memory.oom_control").write_text("1")
        (self.path / ("memory.high" if self.is_v2 else "memory.limit_in_bytes")).write_text(str(heap + int((size - heap) * share)))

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
        self.run, self.name, self.host = run, f"m{number}", f"127.76.{run.subnet}.{number}"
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

    def new_revision(self):
        """Returns a revision that is not compacted yet."""
        return int(self.call("kv/put", {"key": encode("/revision")})["header"]["revision"])

    def compact(self):
        self.call("kv/compaction", {"revision": self.new_revision(), "physical": True})


class Run(contextlib.ExitStack):
    """One half at one size. Its processes end with the `with` block, and so does its data, unless it can be resumed."""

    def __init__(self, settings, directory, size, share):
        super().__init__()
        self.settings, self.directory, self.size, self.share = settings, directory, size, share
        self.data_directory, self.wrapper, self.cgroup = directory / "data", [], None
        self.progress = directory / "progress.json"
        saved = json.loads(self.progress.read_text()) if self.progress.exists() else {}
        # The seconds and the peak heap of each step, by its name.
        self.steps, self.processes, self.heap = saved.get("steps", {}), [], 0
        self.subnet, self.facts = saved.get("subnet", os.getpid() % 256), saved.get("facts", {})
        self.free_least = shutil.disk_usage(directory.parent).free
        self.free_before = self.free_least + disk_bytes(directory)

    def __enter__(self):
        if not self.progress.exists():
            remove(self.directory)
        self.data_directory.mkdir(parents=True, exist_ok=True)
        self.push(self.remove_data)
        stopped = threading.Event()
        self.callback(stopped.set)
        threading.Thread(target=self.sample, args=[stopped], daemon=True).start()
        return self

    def remove_data(self, failure, *_):
        if failure and self.progress.exists():
            say(f"{self.directory} is kept: the same command resumes from it, and --clean removes it")
        else:
            remove(self.data_directory)

    def save(self):
        """Records the finished steps, so that a later run resumes after them."""
        partial = self.progress.with_suffix(".partial")
        partial.write_text(json.dumps({"steps": self.steps, "subnet": self.subnet, "facts": self.facts}))
        partial.replace(self.progress)

    def sample(self, stopped):
        while not stopped.wait(SAMPLE_SECONDS):
            for process in [it for it in self.processes if it.returncode is None]:
                with contextlib.suppress(OSError, IndexError):
                    kib = Path(f"/proc/{process.pid}/status").read_text().split("RssAnon:")[1].split()[0]
                    self.heap = max(self.heap, int(kib) * 1024)
            if self.cgroup and self.share < 1:
                with contextlib.suppress(OSError):
                    self.cgroup.limit_cache(self.settings.memory * MIB, self.share)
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

    def pods_command(self, operation, member):
        return [self.settings.bench, "pods", operation, f"--bytes={self.size}", *([f"--endpoint={member.url}"] if member else [])]

    def pods(self, operation, member=None):
        """Runs `store-bench pods` outside the cgroup, and returns its output."""
        command = self.pods_command(operation, member)
        return subprocess.check_output(command, stdin=subprocess.DEVNULL, text=True, timeout=STEP_SECONDS_MAX).strip()

    def fill(self, member, is_paced=False):
        """Writes all pods. The history is compacted meanwhile, as under Kubernetes, because only that compresses them.

        The writer outruns the compactions, unless it is paced: then it is stopped during each.
        """
        writer = subprocess.Popen(self.pods_command("write", member), stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL)
        self.callback(writer.wait)
        self.callback(writer.kill)
        deadline = time.monotonic() + STEP_SECONDS_MAX
        while writer.returncode is None:
            require(time.monotonic() < deadline, "the writer has not finished in time")
            with contextlib.suppress(subprocess.TimeoutExpired):
                writer.wait(COMPACTION_SECONDS)
            if is_paced:
                writer.send_signal(signal.SIGSTOP)
            member.compact()
            writer.send_signal(signal.SIGCONT)
        require(writer.returncode == 0, f"the writer has exited with status {writer.returncode}")

    def compute_checksum(self):
        if "pods" not in self.facts:
            self.facts["pods"] = self.pods("checksum")
        say(f"  {self.facts['pods']}")

    def check(self, member):
        """Lists all pods, and compares their checksum."""
        found = self.pods("list", member)
        require(found == self.facts["pods"], f"{member.name} has {found} instead of {self.facts['pods']}")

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
        cache = f", page cache {self.cgroup.cache() / MB:.0f} MB" if self.cgroup else ""
        files = f"files {disk_bytes(self.data_directory) / GB:.2f} GB"
        say(f"  {name}: {seconds:.2f} s, heap {self.steps[name][1] / MB:.0f} MB{cache}, {files}; at most {disk:.2f} GB of disk so far")

    @contextlib.contextmanager
    def fault(self, name, chaos, members):
        """Waits until the chaos run starts that fault, and yields its member."""
        file = self.directory / f"{name}.fault"
        self.callback(file.unlink, missing_ok=True)
        wait_for(f"the fault {name}", lambda: file.exists() or chaos.poll() is not None, STEP_SECONDS_MAX)
        require(file.exists(), f"the chaos run has exited with status {chaos.returncode}; see {self.directory}/chaos.log")
        yield next(member for member in members if member.name == file.read_text().strip())
        file.unlink()


def remove(path):
    if path.exists():
        shutil.rmtree(path)


def disk_bytes(directory):
    total = 0
    for parent, _, names in os.walk(directory):
        for name in names:
            with contextlib.suppress(FileNotFoundError):
                total += Path(parent, name).stat().st_blocks * 512
    return total


def three(run):
    run.compute_checksum()
    members, restored = [Member(run, number) for number in (1, 2, 3)], Member(run, 4)
    endpoints = lambda members: "--endpoints=" + ",".join(member.url for member in members)
    for member in members:
        member.start(members)
    leader = wait_for("a leader", lambda: next(filter(Member.is_leader, members), None), 60)
    with run.step("fill"):
        run.fill(leader, is_paced=True)
        for member in members:
            member.wait_until_serving()
    with run.step("update"):
        run.pods("update", leader)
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
        others, backup = [member for member in members if member is not lost], run.data_directory / "backup.zst"
        revision = others[0].revision()
        with run.step("backup"):
            run.command("backup", "snapshot", "save", "--format=zstd", endpoints(others), backup)
        with run.step("restore"):
            run.command("restore", "snapshot", "restore", backup, *restored.identity([restored]), "--initial-cluster-token=restored")
            backup.unlink()
            restored.start([restored])
            restored.wait_until_serving()
        with run.step("compare the restored member"), ThreadPoolExecutor() as threads:
            expected, found = threads.map(lambda member: member.hash(revision), [others[0], restored])
            require(found == expected, f"at revision {revision}, the restored member's HashKV is {found} instead of {expected}")
            run.check(restored)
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
    limit, member, restored = run.settings.memory * MIB, Member(run, 1), Member(run, 2)
    backup = run.data_directory / "backup.zst"
    cgroup = run.enter_context(Cgroup())
    cgroup.probe(run.data_directory / "probe")
    cgroup.limit(limit)
    run.cgroup, run.wrapper = cgroup, cgroup.wrapper
    run.compute_checksum()

    def serve(member):
        if not member.process or member.process.returncode is not None:
            member.start([member])
            member.wait_until_serving()
            require(str(member.process.pid) in (cgroup.path / "cgroup.procs").read_text().split(), "the member is not in the cgroup")

    def prepare_fill():
        remove(member.data)
        serve(member)

    def prepare_restart():
        serve(member)
        member.kill()

    def prepare_backup():
        serve(member)
        for file in run.data_directory.glob(f"*{backup.name}*"):
            file.unlink()

    def record_hash():
        run.facts["revision"] = member.new_revision()
        run.facts["hash"] = member.hash(run.facts["revision"])

    def prepare_restore():
        """Removes the original member, so that the disk holds one copy less."""
        if member.process:
            member.kill()
        for directory in filter(Path.is_dir, list(run.data_directory.iterdir())):
            remove(directory)

    def restore():
        run.command("restore", "snapshot", "restore", backup, *restored.identity([restored]))
        serve(restored)

    def compare():
        revision, expected = run.facts["revision"], run.facts["hash"]
        found = restored.hash(revision)
        require(found == expected, f"at revision {revision}, the restored member's HashKV is {found} instead of {expected}")
        run.check(restored)

    # The name of each step, what prepares it whether or not the run is resumed there, and what is timed.
    for name, prepare, timed in [
        ("fill", prepare_fill, lambda: run.fill(member)),
        ("update", lambda: serve(member), lambda: run.pods("update", member)),
        ("restart", prepare_restart, lambda: serve(member)),
        ("list", lambda: serve(member), lambda: run.check(member)),
        ("compact", lambda: serve(member), member.compact),
        ("restart after the compaction", prepare_restart, lambda: serve(member)),
        ("get", lambda: serve(member), lambda: run.pods("get", member)),
        ("hash", lambda: serve(member), record_hash),
        ("backup", prepare_backup, lambda: run.command("backup", "snapshot", "save", "--format=zstd", f"--endpoints={member.url}", backup)),
        ("restore", prepare_restore, restore),
        ("compare the restored member", lambda: serve(restored), compare),
    ]:
        if name in run.steps:
            say(f"  {name}: {run.steps[name][0]:.2f} s in an earlier run")
            continue
        prepare()
        with run.step(name):
            timed()
        require(cgroup.used() <= limit, f"the cgroup uses {cgroup.used()} bytes, more than its limit")
        run.save()


def lock_directory(half, stack):
    """The directory of a half. Its name is fixed, so that a later run finds it."""
    directory = Path(tempfile.gettempdir(), f"fairlead-large-{half}")
    directory.mkdir(mode=0o700, exist_ok=True)
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
    stack.callback(os.close, descriptor)
    require(os.fstat(descriptor).st_uid == os.geteuid(), f"{directory} belongs to another user; set TMPDIR to another directory")
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        raise Failure(f"another run is using {directory}") from None
    return directory


def choose_size(settings, half, directory):
    wanted, copies, members = HALVES[half]
    size = round(settings.size * GB) if settings.size else wanted
    needed = size * (settings.copies or copies) + FREE_MIN + members * LOG_BYTES
    free = shutil.disk_usage(directory).free + disk_bytes(run_directory(settings, directory, size, 1))
    advice = "set TMPDIR to a larger disk, choose a smaller --size, or remove the data of an earlier run with --clean"
    require(needed <= free, f"{half}: a size of {size / GB:g} GB needs {needed / GB:.1f} GB of disk, and {free / GB:.1f} GB are free; {advice}")
    return size


def run_directory(settings, directory, size, share):
    """A run resumes only from one with the same size and memory."""
    return directory / f"{size / GB:g}GB-{settings.memory}MiB-{share:g}"


def report(half, small, large):
    """Prints the table of a half, and returns the bounds that it exceeds."""
    print(f"\n| {half}: step | {large.size / GB:g} GB | {small.size / GB:g} GB | ratio | peak heap |\n|---|---:|---:|---:|---:|")
    found = []
    for name, (seconds, heap) in large.steps.items():
        small_seconds, small_heap = small.steps[name]
        print(f"| {name} | {seconds:.2f} s | {small_seconds:.2f} s | {seconds / small_seconds:.1f} | {heap / MB:.0f} MB |")
        if max(heap, small_heap) >= HEAP_MAX:
            found.append(f"{half}: {name}: a heap has reached {max(heap, small_heap) / MB:.0f} MB")
        if name.startswith("restart") and max(seconds, small_seconds) >= RESTART_SECONDS_MAX:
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
    parser.add_argument("--bench", default="bin/store-bench", type=os.path.abspath, help="the program store-bench (bin/store-bench)")
    parser.add_argument("--only", choices=HALVES, help="run one half")
    parser.add_argument("--size", type=positive, help="GB of pods in each member (30 for three, 100 for one)")
    parser.add_argument("--copies", type=positive, help="the disk must hold this many times the size (1 for three, 0.55 for one)")
    parser.add_argument("--memory", type=int, default=2048, help="MiB of memory for the lone member (%(default)s)")
    parser.add_argument("--compact", action="store_true", help="add a physical compaction to three; one always has it")
    parser.add_argument("--clean", action="store_true", help="remove the data and logs of earlier runs, and exit")
    return parser.parse_args()


def main():
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    settings, found = arguments(), []
    try:
        with contextlib.ExitStack() as locks:
            directories = {half: lock_directory(half, locks) for half in ([settings.only] if settings.only else HALVES)}
            if settings.clean:
                for directory in directories.values():
                    remove(directory)
                return
            sizes = {half: choose_size(settings, half, directory) for half, directory in directories.items()}
            require("one" not in sizes or os.geteuid() == 0, "limiting a member's memory needs root; --only three does not")
            for half, size in sizes.items():
                say(f"the logs are in {directories[half]}")
                runs = []
                for share in 0.1, 1:
                    say(f"{half}: {size * share / GB:g} GB")
                    with Run(settings, run_directory(settings, directories[half], size, share), round(size * share), share) as run:
                        {"three": three, "one": one}[half](run)
                    runs.append(run)
                exceeded = report(half, *runs)
                found += exceeded
                for run in runs:
                    run.progress.unlink(missing_ok=True)
                    if not exceeded:
                        remove(run.directory)
                with contextlib.suppress(OSError):
                    directories[half].rmdir()
    except (Failure, subprocess.SubprocessError, *ERRORS) as failure:
        found.append(str(failure))
    for problem in found:
        print(f"large: {problem}", file=sys.stderr)
    sys.exit(1 if found else 0)


if __name__ == "__main__":
    main()
