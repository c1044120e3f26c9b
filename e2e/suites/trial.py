#!/usr/bin/env python3
"""Runs `etcd trial` in clusters of real etcd, under the chaos suite's load and under faults. `make trial` calls it.

Usage: trial.py PROGRAM ETCD... [--only SCENARIO,...]. PROGRAM is a development build of the store, which has the planted bugs.
Everything listens on the loopback address. The full disk and the paused machine need user namespaces.
"""

import argparse
import base64
import contextlib
import http.client
import json
import os
import re
import shutil
import signal
import socket
import ssl
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith(("ETCD", "FAIRLEAD_"))}
MEBIBYTE = 1 << 20


def expect(condition, message):
    if not condition:
        raise AssertionError(message)


def until(condition, what, seconds=60, pause=0.05):
    deadline = time.monotonic() + seconds
    while not (result := condition()):
        expect(time.monotonic() < deadline, f"timed out waiting for {what}")
        time.sleep(pause)
    return result


def free_ports(count):
    """Ports below the ephemeral range, so that no connection takes one while its member is down."""
    ports = []
    for port in range(21000 + os.getpid() % 400 * 20, 32000):
        with socket.socket() as probe, contextlib.suppress(OSError):
            probe.bind(("127.0.0.1", port))
            ports.append(port)
        if len(ports) == count:
            return ports
    raise AssertionError("no free ports")


@contextlib.contextmanager
def repeating(action, pause):
    """Calls action in a thread while the block runs. Yields the list of its results."""
    done, results = threading.Event(), []

    def loop():
        while not done.wait(pause):
            results.append(action())

    thread = threading.Thread(target=loop)
    thread.start()
    try:
        yield results
    finally:
        done.set()
        thread.join()


class Process:
    def __init__(self, command, log, **variables):
        self.log = log
        with open(log, "w") as file:
            options = {"stdin": subprocess.DEVNULL, "stdout": file, "stderr": file, "cwd": log.parent}
            # In a session of its own, or the kernel would resume a paused one when the caller's shell exits.
            options["start_new_session"] = True
            self.child = subprocess.Popen([str(word) for word in command], env=ENVIRONMENT | variables, **options)

    def text(self):
        return self.log.read_text(errors="replace")

    def shown(self, text):
        until(lambda: self.child.poll() is not None or text in self.text(), f"{text!r} in {self.log}")
        expect(text in self.text(), f"{text!r} is not in:\n{self.text()}")

    def ends(self, status, *texts):
        ended = self.child.wait(timeout=240)
        expect(ended == status, f"the status is {ended}, not {status}:\n{self.text()}")
        for text in texts:
            self.shown(text)

    def kill(self):
        self.child.kill()
        self.child.wait()


class Cluster:
    """Three members with their corruption check on, whose log no longer begins at entry 1."""

    def __init__(self, program, etcd, directory, secure, mebibytes=2):
        self.program, self.etcd, self.directory, self.secure = program, etcd, directory, secure
        self.version = subprocess.check_output([etcd, "--version"], text=True).split()[2]
        self.mebibytes, self.ports, self.processes, self.members = mebibytes, free_ports(7), [], {}
        self.urls = [f"{'https' if secure else 'http'}://127.0.0.1:{port}" for port in self.ports]
        self.flags = ["--cacert=ca.crt", "--cert=admin.crt", "--key=admin.key"] if secure else []

    def prepare(self):
        if self.secure:
            hosts = {"etcd": "127.0.0.1", "trial": "127.0.0.1", "elsewhere": "127.0.0.2"}
            for words in ("init", "client admin", "client load", *(f"member {it} --hosts {hosts[it]}" for it in hosts)):
                subprocess.run([self.program, "certs", *words.split()], cwd=self.directory, check=True, capture_output=True)
        self.start(0, 1, 2)
        # Random bytes, so that nothing compresses them.
        for number in range(max(250, self.mebibytes * 4)):
            self.put(0, f"/loaded/{number}", os.urandom(min(MEBIBYTE // 4, self.mebibytes * MEBIBYTE // 250)))
        if self.secure:
            users = [(f"user add {it}:secret", f"role add {it}", f"user grant-role {it} {it}") for it in ("root", "load")]
            for words in (*users[0], *users[1], "role grant-permission load --prefix readwrite /fairlead-chaos/", "auth enable"):
                expect(self.etcdctl(words) is not None, f"etcdctl {words} has failed")
            self.flags.append("--user=root:secret")
        # After a restart a member has only the entries since its snapshot.
        self.restart()
        self.before = until(self.member_list, "the members")

    def restart(self):
        for number in range(3):
            self.members[number].kill()
            self.start(number)

    def spawn(self, name, command, **variables):
        self.processes.append(Process(command, self.directory / f"{name}-{len(self.processes)}.log", **variables))
        return self.processes[-1]

    def start(self, *numbers, wait=True):
        check = "--experimental-corrupt-check-time" if self.version < "3.6" else "--corrupt-check-time"
        for number in numbers:
            client, peer = self.urls[number], self.urls[3 + number]
            flags = f"""--name=m{number} --data-dir=m{number} --listen-client-urls={client} --advertise-client-urls={client}
                --listen-peer-urls={peer} --initial-advertise-peer-urls={peer} --bcrypt-cost=4 --election-timeout=2500
                --initial-cluster={",".join(f"m{at}={self.urls[3 + at]}" for at in range(3))} --logger=zap
                --snapshot-count={200 if self.mebibytes < 10 else 50} {check}={"3s" if self.secure else "0s"}""".split()
            for side in ("--", "--peer-") if self.secure else ():
                flags += [side + it for it in ("cert-file=etcd.crt", "key-file=etcd.key", "trusted-ca-file=ca.crt", "client-cert-auth")]
            self.members[number] = self.spawn(f"m{number}", [self.etcd, *flags])
        for number in numbers if wait else ():
            until(lambda: self.etcdctl("get health", number) is not None, f"member {number}")

    def put(self, number, key, value, timeout=30):
        if self.secure:
            context = ssl.create_default_context(cafile=self.directory / "ca.crt")
            context.load_cert_chain(self.directory / "admin.crt", self.directory / "admin.key")
            connection = http.client.HTTPSConnection("127.0.0.1", self.ports[number], timeout=timeout, context=context)
        else:
            connection = http.client.HTTPConnection("127.0.0.1", self.ports[number], timeout=timeout)
        with contextlib.closing(connection):
            body = {"key": base64.b64encode(key.encode()).decode(), "value": base64.b64encode(value).decode()}
            connection.request("POST", "/v3/kv/put", json.dumps(body))
            response = connection.getresponse()
            expect(response.status == 200, response.read())

    def etcdctl(self, words, *numbers):
        """The output, or None after a failure."""
        endpoints = ",".join(self.urls[number] for number in numbers or range(3))
        command = ["etcdctl", f"--endpoints={endpoints}", *self.flags, *words.split()]
        done = subprocess.run(command, cwd=self.directory, env=ENVIRONMENT, capture_output=True, text=True)
        return done.stdout if done.returncode == 0 else None

    def member_list(self):
        return self.etcdctl("member list")

    def statuses(self):
        return [it["Status"] for it in json.loads(until(lambda: self.etcdctl("endpoint status -w json"), "the status"))]

    def leader(self):
        return next(at for at, it in enumerate(self.statuses()) if it["leader"] == it["header"]["member_id"])

    def compact(self):
        read = self.etcdctl("get health -w json")
        return read is not None and self.etcdctl(f"compact {json.loads(read)['header']['revision'] - 20}") is not None

    def promote(self):
        learners = [line.split(",")[0] for line in (self.member_list() or "").splitlines() if line.endswith("true")]
        # With auth, a follower of etcd 3.4 fails to pass the request on.
        return any(self.etcdctl(f"member promote {learner}", self.leader()) is not None for learner in learners)

    def chaos(self, seconds):
        endpoints = ",".join(self.urls[:3])
        # The load's user is its certificate's, because a killed member forgets its tokens.
        identity = ["--cacert=ca.crt", "--cert=load.crt", "--key=load.key"]
        flags = [f"--endpoints={endpoints}", *identity, f"--for={seconds}s", "--rate=100", "--out=reports"]
        return self.spawn("chaos", [self.program, "chaos", "run", *flags])

    def trial(self, seconds, prefix=(), identity="trial", endpoint=0, **variables):
        flags = f"""--yes --endpoints={self.urls[endpoint]} --initial-advertise-peer-urls={self.urls[6]} --data-dir=trial --out=reports
            --for={seconds}s --interval=3s""".split()
        if self.secure:
            flags += [f"--peer-cert-file={identity}.crt", f"--peer-key-file={identity}.key", "--peer-trusted-ca-file=ca.crt"]
        return self.spawn("trial", [*prefix, self.program, "trial", *flags, *self.flags], **variables)

    def is_as_before(self):
        for number in range(3):
            expect(self.etcdctl("member list", number) == self.before, f"member {number} has another member list")
        expect(self.etcdctl("alarm list") == "", "there is an alarm")
        expect(not any(self.directory.glob("trial/*")), "the trial has left files")

    @contextlib.contextmanager
    def undisturbed(self, seconds):
        """The chaos suite passes and there is no election, whatever the block does to the trial."""
        term, chaos = self.statuses()[0]["raftTerm"], self.chaos(seconds)
        yield
        expect(chaos.child.poll() is None, f"the load has ended before the fault:\n{chaos.text()}")
        chaos.ends(0)
        expect(self.statuses()[0]["raftTerm"] == term, "etcd has had an election")
        expect(any("/members/hashkv" in it.text() or "failed hash kv request" in it.text() for it in self.members.values()),
               "etcd's corruption check has not asked the trial")
        self.is_as_before()


def equal(cluster):
    """Equal hashes under load, with changes of users, compactions, and kills of the leader and a follower."""
    steps = ["role add r", "role grant-permission r --prefix readwrite /r/", "user add u:p", "user grant-role u r"]
    steps += ["role delete r", "user delete u"]

    def change_auth():
        steps.append(steps.pop(0))
        return cluster.etcdctl(steps[-1]) is not None

    chaos = cluster.chaos(50)
    with repeating(cluster.compact, 2) as compactions, repeating(change_auth, 1) as changes:
        trial = cluster.trial(45)
        trial.shown("equal on 3 members")
        for offset in (0, 1, 0):
            victim = (cluster.leader() + offset) % 3
            cluster.members[victim].kill()
            time.sleep(4)
            cluster.start(victim)
            time.sleep(3)
        expect(trial.child.poll() is None, f"the trial has ended before the last kill:\n{trial.text()}")
        trial.ends(0, "Snapshots ")
    # etcd's own bugs under kills are not the subject here.
    expect(chaos.child.wait(timeout=240) in (0, 1, 3), chaos.text())
    succeeded, *others = map(int, re.findall(r"(\d+) succeeded, (\d+) failed, (\d+) unknown", chaos.text())[-1])
    expect(succeeded > max(1000, 2 * sum(others)), f"too little of the load has succeeded:\n{chaos.text()}")
    entries, rounds = (int(re.search(rf"{name} +(\d+)", trial.text())[1]) for name in ("Entries applied", "Comparisons"))
    expect(entries >= 1000 and rounds >= 3 and sum(compactions) >= 5 and sum(changes) >= 10, f"too little:\n{trial.text()}")
    cluster.is_as_before()
    return f"{entries} entries, {rounds} comparisons, {sum(compactions)} compactions, {sum(changes)} changes of auth, 3 kills"


def planted(cluster):
    """A planted bug is a difference, with its key and revision."""
    trial = cluster.trial(60, FAIRLEAD_PLANTED="version-not-counted")
    trial.shown("equal on 3 members")
    revision = json.loads(cluster.etcdctl("put /loaded/7 confidential -w json"))["header"]["revision"]
    trial.ends(1, f'key "/loaded/7" at revision {revision}: its version is 1 in Fairlead and 2 in etcd', "members agree among")
    page = (cluster.directory / re.search(r"report: (.*)", trial.text())[1]).read_text()
    expect("/loaded/7" in page and "confidential" not in page + trial.text(), "the report lacks the key, or has its value")
    cluster.is_as_before()


def killed(cluster):
    """The same command resumes after each kill."""
    with cluster.undisturbed(40):
        for moment, delay in (("remove the member with", 0.02), ("remove the member with", 0.3), ("equal on", 1), ("equal on", 0)):
            trial = cluster.trial(60)
            trial.shown(moment)
            time.sleep(delay)
            trial.kill()
            time.sleep(1)
        cluster.trial(4).ends(0, "did not finish")


def paused(cluster):
    """A short pause changes nothing. After a long one the kernel has killed the trial, and the same command resumes."""
    with cluster.undisturbed(110):
        trial = cluster.trial(600)
        trial.shown("equal on")
        trial.child.send_signal(signal.SIGTSTP)
        trial.shown("not suspended")
        trial.child.send_signal(signal.SIGSTOP)
        time.sleep(12)
        rounds = trial.text().count("equal on")
        trial.child.send_signal(signal.SIGCONT)
        until(lambda: trial.text().count("equal on") > rounds, "a comparison after the pause")
        trial.child.send_signal(signal.SIGSTOP)
        trial.ends(-signal.SIGKILL)
        cluster.trial(4).ends(0, "did not finish")


def full_disk(cluster):
    """On a disk that is filled to the last byte, the trial removes its member. On a small one it does not join."""
    (cluster.directory / "trial").mkdir(exist_ok=True)
    mounted = lambda size: ["unshare", "-Urm", "sh", "-c", f'mount -t tmpfs -o size={size} tmpfs trial && exec "$@"', "sh"]
    with cluster.undisturbed(25):
        cluster.trial(60, mounted("400m")).ends(4, "--data-dir has 400.0 MiB free")
        trial = cluster.trial(60, mounted("700m"))
        trial.shown("equal on")
        trial.child.send_signal(signal.SIGSTOP)
        with open(f"/proc/{trial.child.pid}/cwd/trial/filler", "wb", buffering=0) as filler, contextlib.suppress(OSError):
            while filler.write(bytes(MEBIBYTE)):
                pass
        time.sleep(4)
        trial.child.send_signal(signal.SIGCONT)
        trial.ends(3, "disk has less than")


def promoted(cluster):
    """A loop promotes every learner."""
    with cluster.undisturbed(45), repeating(cluster.promote, 4) as promotions:
        for _ in range(3):
            cluster.trial(60).ends(3, "promoted the trial's member")
    expect(sum(promotions) == 3, f"{sum(promotions)} promotions")


def needed(cluster):
    """The trial is promoted while it is dead, and then the leader, its only endpoint, dies. Its vote restores the quorum."""
    leader = cluster.leader()
    trial = cluster.trial(60, endpoint=leader)
    trial.shown("equal on")
    trial.kill()
    until(cluster.promote, "the promotion")
    expect(cluster.etcdctl("put acknowledged yes") is not None, "three of four voters must commit")
    cluster.members[leader].kill()
    expect(cluster.etcdctl("put lost no") is None, "two of four voters must not commit")
    trial = cluster.trial(60, endpoint=leader)
    trial.shown("Removing member")
    for _ in range(2):
        trial.child.send_signal(signal.SIGTERM)
        time.sleep(1.5)
    trial.ends(130, "promoted the trial's member")
    expect("yes" in until(lambda: cluster.etcdctl("get acknowledged"), "a quorum of two"), "a write is lost")
    cluster.start(leader)
    cluster.is_as_before()


def certificates(cluster):
    """Both sides check the other's certificate and address."""

    def is_served(identity):
        context = ssl.create_default_context(cafile=cluster.directory / "ca.crt")
        if identity:
            context.load_cert_chain(cluster.directory / f"{identity}.crt", cluster.directory / f"{identity}.key")
        connection = http.client.HTTPSConnection("127.0.0.1", cluster.ports[6], timeout=10, context=context)
        with contextlib.closing(connection), contextlib.suppress(OSError):
            connection.request("GET", "/version")
            return json.load(connection.getresponse())["etcdserver"] == cluster.version
        return False

    cluster.trial(60, identity="elsewhere").ends(4, "does not respond as an etcd peer")
    trial = cluster.trial(60)
    trial.shown("equal on")
    served = [is_served(identity) for identity in ("etcd", "elsewhere", None)]
    expect(served == [True, False, False], f"served: {served}")
    trial.child.send_signal(signal.SIGHUP)
    trial.ends(130)
    cluster.is_as_before()


def damaged(cluster):
    """Without its log the trial cleans up, and so it does after the command that it has printed."""
    for remove_log in (True, False):
        trial = cluster.trial(60)
        trial.shown("equal on")
        trial.kill()
        if remove_log:
            for file in (cluster.directory / "trial/trial.data/log").iterdir():
                file.unlink()
        else:
            command = re.search(r"  (id=.*)", trial.text())[1].replace("--user=root", "--user=root:secret")
            subprocess.run(["sh", "-c", command], env=ENVIRONMENT, check=True, capture_output=True)
        cluster.trial(60).ends(3, "cannot open the trial's log" if remove_log else "has removed the trial's member")
        cluster.is_as_before()


def behind(cluster):
    """A trial that has missed a part of the log takes a second snapshot. Hashes are also equal after a compaction of everything."""
    trial = cluster.trial(60)
    trial.shown("equal on")
    trial.kill()
    chaos = cluster.chaos(12)
    chaos.ends(0)
    cluster.restart()
    trial = cluster.trial(15)
    trial.shown("equal on")
    for change in ("del /loaded/9", "del --from-key /"):
        revision = json.loads(cluster.etcdctl(f"{change} -w json"))["header"]["revision"]
        expect(cluster.etcdctl(f"compact {revision}") is not None, "the compaction has failed")
        trial.shown(f"equal on 3 members at revision {revision}:")
    trial.ends(0, "Snapshots ")
    cluster.is_as_before()


def snapshot_pause(cluster, is_machine, defragments):
    """Pauses the trial while the leader sends its snapshot, and measures the longest wait for a put at the leader and a follower."""
    leader, transfer = cluster.leader(), cluster.directory / "trial/trial.data/snapshots/transfer"

    def timed_put(number):
        begun = time.monotonic()
        while time.monotonic() - begun < 90:
            with contextlib.suppress(OSError, AssertionError):
                cluster.put(number, f"/probe/{number}", b"x")
                break
        return time.monotonic() - begun

    # The kernel's timer cannot kill the first process of a PID namespace, which so stands for a paused machine.
    trial = cluster.trial(60, ["unshare", "-Urpf", "--kill-child"] if is_machine else [])
    until(transfer.exists, "the transfer", pause=0.001)
    pid = trial.child.pid
    os.kill(int(Path(f"/proc/{pid}/task/{pid}/children").read_text()) if is_machine else pid, signal.SIGSTOP)
    begun, term = time.monotonic(), cluster.statuses()[leader]["raftTerm"]
    expect(transfer.stat().st_size < cluster.mebibytes * MEBIBYTE // 2, "the pause came too late")
    with repeating(lambda: timed_put(leader), 0.05) as at_leader, repeating(lambda: timed_put((leader + 1) % 3), 0.05) as at_follower:
        defragment = ["etcdctl", f"--endpoints={cluster.urls[leader]}", "--command-timeout=120s", "defrag"]
        defragmenting = cluster.spawn("defrag", defragment) if defragments else None
        if is_machine:
            time.sleep(30)
            trial.child.kill()
        trial.ends(-signal.SIGKILL)
        held = time.monotonic() - begun
        expect(is_machine or held < 12, f"the trial has held the leader for {held:.1f} s")
        if defragmenting:
            defragmenting.ends(0)
    elections = cluster.statuses()[leader]["raftTerm"] - term
    expect(defragments or max(at_leader) < held / 2, f"a put has waited for {max(at_leader):.1f} s")
    trial = cluster.trial(60)
    trial.shown("did not finish")
    trial.child.send_signal(signal.SIGINT)
    trial.ends(130)
    cluster.is_as_before()
    waits = f"{max(at_leader):.2f} s at the leader, {max(at_follower):.2f} s at a follower"
    return f"transfer held for {held:.1f} s; slowest put {waits}; {elections} elections"


def measurement(is_machine, defragments):
    return lambda cluster: snapshot_pause(cluster, is_machine, defragments)


SECURE = {
    it.__name__.replace("_", "-"): it
    for it in (equal, planted, killed, paused, full_disk, promoted, needed, certificates, damaged, behind)
}
MEASURED = {
    f"snapshot-{what}{suffix}": measurement(what == "machine", bool(suffix))
    for what in ("process", "machine")
    for suffix in ("", "-defrag")
}


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=os.path.abspath)
    parser.add_argument("etcd", nargs="+", type=lambda name: os.path.abspath(shutil.which(name) or name))
    parser.add_argument("--only", type=lambda names: names.split(","), default=[*SECURE, *MEASURED])
    arguments = parser.parse_args()
    if unknown := set(arguments.only) - {*SECURE, *MEASURED}:
        parser.error(f"{unknown} is not among {[*SECURE, *MEASURED]}")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    for etcd in arguments.etcd:
        for scenarios, secure, mebibytes in ((SECURE, True, 2), (MEASURED, False, 100)):
            chosen = {name: scenario for name, scenario in scenarios.items() if name in arguments.only}
            if not chosen:
                continue
            cluster = Cluster(arguments.program, etcd, Path(tempfile.mkdtemp(prefix="trial-")), secure, mebibytes)
            try:
                cluster.prepare()
                for name, scenario in chosen.items():
                    begun = time.monotonic()
                    result = scenario(cluster) or ""
                    print(f"pass  etcd {cluster.version:7} {name:24} {time.monotonic() - begun:4.0f} s  {result}", flush=True)
            except BaseException:
                print(f"FAIL  etcd {cluster.version}: the logs are in {cluster.directory}", file=sys.stderr)
                raise
            finally:
                for process in cluster.processes:
                    process.kill()
            shutil.rmtree(cluster.directory)


if __name__ == "__main__":
    main()
