#!/usr/bin/env python3
"""Takes three Fairlead members back to etcd under kube-apiserver and a load of writes, and measures the pause.

Fails if an acknowledged write or a lease is lost, a fenced cluster acknowledges a write, etcd's revision or hash is not the
fence's, or kube-apiserver lists again. With --kills, the command and the members are killed at each step, and the way back is
cancelled several times before it is finished. The set-up and its needs are those of move.py.
"""

import argparse
import os
import re
import signal
import subprocess
import sys
import time

sys.dont_write_bytecode = True
from move import LEASE_TTL, Failure, Stage, encode, longest_gap, say, wait_for

READY = "ready to serve client requests"
COMMAND_SECONDS_MAX = 3600


def require(condition, problem):
    if not condition:
        raise Failure(problem)


def kill(*members):
    for member in members:
        member.process.child.kill()
    for member in members:
        member.process.child.wait()


def restart(*members):
    kill(*members)
    for member in members:
        member.start_fairlead()
    for member in members:
        member.process.wait_for_log(READY, 3600)


class WayBack:
    def __init__(self, stage):
        self.stage, self.members = stage, stage.members
        self.cluster = [f"--endpoints={stage.endpoints}"]
        self.lease = int(self.members[0].call("kv/range", {"key": encode("/leased")})["kvs"][0]["lease"])

    def command(self, *arguments):
        return [self.stage.settings.binary, "back-to-etcd", *arguments]

    def run(self, *arguments, fails_with=None):
        done = subprocess.run(self.command(*arguments), stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=COMMAND_SECONDS_MAX)
        is_expected = done.returncode == 1 and fails_with in done.stderr if fails_with else done.returncode == 0
        require(is_expected, f"back-to-etcd {' '.join(arguments)} exited with status {done.returncode}: {done.stdout}{done.stderr}")
        return done.stdout

    def kill_after_line(self, *arguments):
        """Kills the command when it has printed its first step."""
        with subprocess.Popen(self.command(*arguments), stdin=subprocess.DEVNULL, stdout=subprocess.PIPE) as child:
            require(child.stdout.readline(), f"back-to-etcd {' '.join(arguments)} has printed no step")
            child.kill()

    def fence(self, prepared=3):
        steps = self.run(*self.cluster, "--yes")
        require(steps.count("back-to-etcd --data-dir") == prepared, f"not {prepared} members are prepared: {steps}")
        self.revision = int(re.search(r"up to revision (\d+)", steps)[1])

    def require_no_later_write(self):
        later = [key for _, key, revision in list(self.stage.puts) if int(revision) > self.revision]
        require(not later, f"{later[:3]} were acknowledged behind the fence")

    def cancel(self):
        self.require_no_later_write()
        self.run(*self.cluster, "--cancel")
        self.renew_again()
        self.stage.writes_go_on()

    def renew_again(self, members=None):
        """etcdctl gives up after a TTL without a renewal. The lease must have outlasted that."""
        self.stage.renewer.child.kill()
        urls = ",".join(member.url for member in members or self.members)
        self.stage.renewer = self.stage.spawn(["etcdctl", f"--endpoints={urls}", "lease", "keep-alive", f"{self.lease:x}"], "lease")
        self.stage.renewer.wait_for_log("keepalived", 60)

    def leader(self):
        def find():
            statuses = [(member, member.call("maintenance/status", {})) for member in self.members]
            return next((member for member, it in statuses if it.get("leader") == it["header"]["member_id"]), None)

        return wait_for("a leader", find, 60)

    def interrupt_and_cancel(self):
        say("killing the leader and the command while the fence is set")
        for delay in (0.05, 0.15, 0.4):
            leader = self.leader()
            command = self.stage.spawn(self.command(*self.cluster, "--yes"), "back")
            time.sleep(delay)
            leader.process.child.kill()
            command.child.kill()
            restart(leader)
            self.fence()
            self.cancel()

        say("killing the command, and a member that writes etcd's directory")
        wait_for("the removal of etcd's directories", lambda: not list(self.members[1].data.glob("member.for-etcd*")), 60)
        self.kill_after_line(*self.cluster, "--yes")
        wait_for("etcd's directory", lambda: list(self.members[1].data.glob("member.for-etcd*")), 60)
        say(f"{self.members[1].name} has {[path.name for path in self.members[1].data.glob('member.for-etcd*')]}")
        restart(self.members[1])
        self.fence()
        say("killing all fenced members, and outlasting the lease")
        restart(*self.members)
        time.sleep(LEASE_TTL + 3)
        self.cancel()

        say("fencing without the paused leader")
        paused = self.leader()
        # etcdctl would wait at the paused member until its lease is gone.
        self.renew_again([it for it in self.members if it is not paused])
        paused.process.child.send_signal(signal.SIGSTOP)
        puts = len(self.stage.puts)
        wait_for("writes to the other two", lambda: len(self.stage.puts) > puts + 50, 60)
        self.fence(prepared=2)
        paused.process.child.send_signal(signal.SIGCONT)
        self.fence()

        say("cancelling after one member has started etcd")
        first, second = self.members[:2]
        kill(first)
        self.run(f"--data-dir={first.data}")
        first.start_etcd()
        wait_for("a leader of the other two", lambda: second.call("maintenance/alarm", {}), 60)
        self.cancel()
        kill(second)
        self.run(f"--data-dir={second.data}", fails_with="nothing was changed")
        second.start_fairlead()
        kill(first)
        self.kill_after_line(f"--data-dir={first.data}", "--cancel")
        self.run(f"--data-dir={first.data}", "--cancel")
        restart(first, second)
        self.stage.writes_go_on()

    def finish(self):
        stage, kills = self.stage, self.stage.settings.kills
        began = time.monotonic()
        self.fence()
        say(f"fenced at revision {self.revision}, and prepared after {time.monotonic() - began:.1f} s")
        checked = time.monotonic()
        before = self.members[0].hash(self.revision)
        say(f"hashing took {time.monotonic() - checked:.1f} s, which is part of the pause")
        for number, member in enumerate(self.members):
            if number < 2:
                self.require_no_later_write()
            member.process.child.send_signal(signal.SIGKILL if kills else signal.SIGTERM)
            member.process.child.wait()
            if kills:
                self.kill_after_line(f"--data-dir={member.data}")
            self.run(f"--data-dir={member.data}")
            member.start_etcd()
            if kills:
                time.sleep(0.1 * number)
                kill(member)
                member.start_etcd()
            say(f"started etcd as {member.name}")
        wait_for("etcd", self.members[0].revision, 600)
        self.renew_again()
        stage.writes_go_on()
        for member in self.members:
            wait_for(f"etcd as {member.name}", member.revision, 600)
        self.run(*self.cluster, "--cancel", fails_with="is etcd")
        # A lease that is no longer renewed takes this long to expire.
        time.sleep(LEASE_TTL + 3)
        pause, api_pause = (longest_gap(events, began, time.monotonic()) for events in (stage.puts, stage.created))
        say(f"writes paused for {pause:.1f} s; those through kube-apiserver for {api_pause:.1f} s")
        return [f"{it.name} has another hash at the fence's revision" for it in self.members if it.hash(self.revision) != before]


def back(stage):
    """Moves the members to Fairlead and back, and returns what went wrong."""
    restart(*stage.members)
    way = WayBack(stage)
    way.renew_again()
    stage.writes_go_on()
    lists = stage.lists()
    if stage.settings.kills:
        way.interrupt_and_cancel()
    found = way.finish() + stage.losses()
    if lists == 0 or stage.lists() != lists:
        found.append(f"kube-apiserver had listed {lists} times, and now {stage.lists()} times")
    return found


def main():
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", default="bin/etcd", help="Fairlead, or the store's own binary (%(default)s)")
    parser.add_argument("--size", type=int, default=100, help="MiB in etcd's database (%(default)s)")
    parser.add_argument("--etcd", default="etcd", help="etcd's binary (%(default)s)")
    programs = os.environ.get("FAIRLEAD_KUBERNETES_BIN")
    parser.add_argument("--kubernetes", default=programs, required=not programs, help="the directory of kube-apiserver (FAIRLEAD_KUBERNETES_BIN)")
    parser.add_argument("--kills", action="store_true", help="kill the command and the members at each step")
    try:
        with Stage(parser.parse_args()) as stage:
            stage.set_up()
            found = back(stage)
    except Failure as failure:
        found = [str(failure)]
    for problem in found:
        print(f"back: {problem}", file=sys.stderr)
    sys.exit(1 if found else 0)


if __name__ == "__main__":
    main()
