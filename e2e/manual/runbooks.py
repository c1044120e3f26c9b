#!/usr/bin/env python3
"""Breaks the store of docs/store/production.md in each way that a runbook describes, and follows that runbook.

Usage: runbooks.py PATH/TO/fairlead

Every `sh` block of a runbook has to run, and the lines of the `text` block after it have to appear in its output, with any ids and numbers.
The machines are directories and loopback addresses. This script stands in for systemd, and all commands run as the caller.
Does not: fill a disk, which needs root, or follow restore-cluster.md, which the parts `servers` and `s3` of e2e/machines do.
"""

import datetime
import os
import pathlib
import random
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time

DOCS = pathlib.Path(__file__).resolve().parents[2] / "docs"
PATIENCE = 120
SUBNET = f"127.{random.randint(1, 254)}.{random.randint(0, 255)}."
DATA = "/var/lib/fairlead/data"
# Settings that tolerate a loaded machine, and a quota that a few puts exceed.
SETTINGS = "heartbeat-interval: 300\nelection-timeout: 3000\nunsafe-no-fsync: true\nquota-backend-bytes: 4000000\narchive-interval: 1s\n"
TIMEOUTS = {"ETCDCTL_COMMAND_TIMEOUT": "30s", "ETCDCTL_DIAL_TIMEOUT": "10s"}
running = []
members = {}
variables = {}


def until(condition, what):
    deadline = time.monotonic() + PATIENCE
    while not condition():
        assert time.monotonic() < deadline, what()
        time.sleep(0.2)


class Command:
    """A script that runs on one machine, in a process group of its own."""

    def __init__(self, machine, script):
        self.script = script
        script = f"NAME=n{machine} IP=10.0.0.{machine}\n{variables.get('profile', '')}\n{script}"
        for old, new in [
            ("10.0.0.", SUBNET), (":23", ":423"), ("--hosts ", "--hosts=127.0.0.1,"),
            ("/etc/", f"./n{machine}/etc/"), ("/var/", f"./n{machine}/var/"),
            ("-o fairlead -g fairlead ", ""), ("runuser -u fairlead -- ", ""), ("\nfairlead store", "\nexec fairlead store"),
        ]:
            script = script.replace(old, new)
        self.log = pathlib.Path(f"output-{len(running)}")
        environment = {"PATH": f"{os.getcwd()}/bin:{os.environ['PATH']}", **TIMEOUTS, **variables}
        with self.log.open("w") as log:
            self.process = subprocess.Popen(
                ["bash", "-euo", "pipefail", "-c", script],
                env=environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log, preexec_fn=os.setpgrp,
            )
        running.append(self)

    def output(self):
        return self.log.read_text(errors="replace")

    def report(self):
        return f"{self.script}\nprinted:\n{self.output()}"

    def status(self):
        until(lambda: self.process.poll() is not None, self.report)
        return self.process.returncode

    def stop(self):
        if self.process.poll() is None:
            os.killpg(self.process.pid, signal.SIGKILL)
            self.process.wait()


def run(machine, script, status=0):
    command = Command(machine, script)
    assert command.status() == status, command.report()
    return command.output()


def wait_for(script):
    """Repeats a script that fails until the store has reached the state that it tests."""
    until(lambda: Command(1, script).status() == 0, lambda: running[-1].report())


def pattern(line):
    """A line of sample output as a regular expression."""
    parts = re.split(r"(…|/var/|/etc/|10\.0\.0\.\d|\b[0-9a-f]{12,16}\b|\d+| +)", line.strip())
    any_of = {"…": ".*", "/": ".*", " ": " +"}
    return "".join(any_of.get(part[0], "[0-9a-f.]+") if at % 2 else re.escape(part) for at, part in enumerate(parts))


class Page:
    """The `sh` blocks of a page, each with the sample output that follows it."""

    def __init__(self, name):
        self.name = name
        self.steps = re.findall(r"^```sh\n(.*?)^```\n(?:\n```text\n(.*?)^```\n)?", (DOCS / name).read_text(), re.S | re.M)
        self.unused = set(self.steps)

    def __enter__(self):
        print(self.name, flush=True)
        return self

    def __exit__(self, error, *_):
        assert error or not self.unused, f"not run in {self.name}: {self.unused}"

    def step(self, text):
        found = [step for step in self.steps if text in step[0]]
        assert len(set(found)) == 1, f"{self.name} has {len(found)} blocks with {text!r}"
        self.unused.discard(found[0])
        return found[0]

    def compare(self, sample, command):
        for line in sample.splitlines():
            assert re.search(pattern(line), command.output()), f"{self.name} shows {line!r}, but {command.report()}"

    def run(self, machine, text, status=0):
        script, sample = self.step(text)
        for verb in re.findall(r"^systemctl (start|stop) (?:--no-block )?fairlead-store$", script, re.M):
            {"start": start, "stop": stop}[verb](machine)
        command = Command(machine, re.sub(r"^systemctl (start|stop) (--no-block )?fairlead-store$", "", script, flags=re.M))
        assert command.status() == status, command.report()
        self.compare(sample, command)
        return command.output()

    def repair(self, machine, text):
        """Runs a repair, and starts the member when it says so."""
        script, sample = self.step(text)
        repair = Command(machine, script)
        until(lambda: "start the member now" in repair.output() or repair.process.poll() is not None, repair.report)
        self.compare(sample, repair)
        self.run(machine, "systemctl start")
        assert repair.status() == 0 and "is a voting member" in repair.output(), repair.report()

    def final_check(self):
        """A member needs a moment to connect to all others, and a loaded machine can cause a warning about round trips."""
        script, sample = self.step_with_sample("verdict: ok")
        wait_for(script)
        self.compare(sample.replace("verdict: ok", "verdict: …"), running[-1])
        assert run(1, "etcdctl get greeting --print-value-only").endswith("hello\n")

    def step_with_sample(self, text):
        [step] = [step for step in self.steps if text in step[1]]
        self.unused.discard(step)
        return step


def start(machine):
    members[machine] = Command(machine, "fairlead store --config-file /etc/fairlead/store.yml")


def stop(machine):
    members[machine].stop()


def wait_for_members(*machines):
    wait_for(f"ETCDCTL_ENDPOINTS={','.join(f'https://10.0.0.{it}:2379' for it in machines)} etcdctl endpoint health")


def run_printed_restore(output):
    command = subprocess.run(
        ["bash", "-c", re.search(r"fairlead snapshot restore .*", output)[0]],
        env={"PATH": f"{os.getcwd()}/bin:{os.environ['PATH']}"}, capture_output=True, timeout=PATIENCE,
    )
    assert command.returncode == 0, command


def set_up():
    page = Page("store/production.md")
    variables["ARCHIVE"] = os.path.abspath("mount/archive")
    os.makedirs("disk/archive")
    os.symlink("disk", "mount")
    page.run(1, "certs init")
    for machine in 1, 2, 3:
        page.run(machine, "certs member")
        run(machine, "mkdir -p /etc/fairlead /var/backups/fairlead; cp ca.crt $NAME.crt $NAME.key /etc/fairlead")
        page.run(machine, "cat >")
        with open(f"n{machine}/etc/fairlead/store.yml", "a") as file:
            file.write(f"{SETTINGS}archive-to: {variables['ARCHIVE']}\n")
        start(machine)
    variables["profile"] = page.step("export ETCDCTL_ENDPOINTS")[0]
    wait_for_members(1, 2, 3)
    page.run(1, "put greeting")
    wait_for('fairlead snapshot ls "$ARCHIVE" | grep revisions')
    with Page("runbooks/README.md") as page:
        page.final_check()


def deleted_keys():
    run(1, """etcdctl put /orders/1077 paid; etcdctl put /orders/1078 open; etcdctl put /orders/2000 open; etcdctl del --prefix /orders/
        etcdctl put /orders/1078 rewritten; etcdctl put later kept""")
    wait_for('fairlead snapshot changes "$ARCHIVE" --prefix /orders/ | grep DELETE')
    with Page("runbooks/deleted-keys.md") as page:
        page.run(1, "snapshot save")
        page.run(1, "--reason")
        for variables["SOURCE"] in variables["ARCHIVE"], "incident.db":
            largest = page.run(1, "--deletions").splitlines()[-1]
            revision, variables["PREFIX"] = re.search(r"revision (\d+) deleted 3 keys with the prefix (.*)", largest).groups()
            variables["REVISION"] = str(int(revision) - 1)
            page.run(1, "--dry-run")
            assert "3 (restored 2, unchanged 0, left 1)" in page.run(1, '"$REVISION"\n')
            assert '"Count" : 3' in page.run(1, "--keys-only")
            run(1, "etcdctl get /orders/1077 | grep paid; etcdctl get /orders/1078 | grep rewritten; etcdctl get later | grep kept")
            run(1, "etcdctl del /orders/1077; etcdctl del /orders/2000")
        page.run(1, "--release")


def failing_archive():
    run(1, "ln -s ca.crt link; mv -T link mount; etcdctl put during outage")
    wait_for("{ fairlead doctor || true; } | grep 'n1: this member cannot use the destination'")
    with Page("runbooks/failing-archive.md") as page:
        page.run(1, "snapshot save")
        assert "see: docs/runbooks/failing-archive.md" in page.run(1, "fairlead doctor", status=1)
        run(1, "ln -s disk link; mv -T link mount")
        page.run(1, "snapshot drill")
        page.run(1, "snapshot ls")


def expired_certificate():
    run(1, """openssl req -new -key admin.key -subj /CN=root |
        openssl x509 -req -CA ca.crt -CAkey ca.key -days 0 -extfile <(echo extendedKeyUsage=clientAuth) -out old-admin.crt""")
    wait_for("{ fairlead doctor --cert old-admin.crt || true; } | grep 'client certificate old-admin.crt: expired at'")
    printed = run(1, "fairlead doctor --cert old-admin.crt", status=1)
    assert printed.count("see: ") == printed.count("see: docs/runbooks/expired-certificate.md") == 2, printed
    run(1, "rm old-admin.crt")
    for machine in 1, 2, 3:
        run(machine, """openssl req -new -key $NAME.key -subj /CN=fairlead-member |
            openssl x509 -req -CA ca.crt -CAkey ca.key -days 0 -extfile <(echo subjectAltName=IP:$IP,IP:127.0.0.1) -out old.crt
            mv old.crt /etc/fairlead/$NAME.crt""")
    wait_for("{ fairlead doctor || true; } | grep 'cannot list the members.*invalid peer certificate: Expired'")
    until(lambda: "a certificate of this member has expired" in members[1].output(), members[1].report)
    with Page("runbooks/expired-certificate.md") as page:
        for machine in 1, 2, 3:
            assert "firewall" not in page.run(machine, "--config-file", status=1)
        page.run(1, "certs renew")
        for machine in 1, 2, 3:
            page.run(machine, "new.crt")
        page.final_check()


def full_quota():
    wait_for("{ head -c 700000 /dev/urandom | base64 | etcdctl put large 2>&1 || true; } | grep 'database space exceeded'")
    assert "see: docs/runbooks/slow-or-full.md" in run(1, "fairlead doctor", status=1)
    run(1, "etcdctl put /leases/renewed 1")
    with Page("runbooks/slow-or-full.md") as page:
        page.run(1, "top\n")
        assert page.run(1, "top --written").splitlines()[2].endswith("(no prefix)")
        assert page.run(1, "fairlead du").splitlines()[1].endswith("(no prefix)")
    with Page("runbooks/full-disk.md") as page:
        for text in "df -h", "compaction":
            page.run(1, text)
        page.final_check()
    run(1, "etcdctl put large ''")


def damaged_member():
    stop(2)
    run(2, f"truncate -s 100 {DATA}/member/log/*.log")
    wait_for_members(1, 3)
    with Page("runbooks/damaged-member.md") as page:
        page.run(2, "systemctl stop")
        page.run(2, "doctor --data-dir", status=1)
        page.repair(2, "member repair")
        page.final_check()


def lost_disk():
    with Page("runbooks/lost-disk.md") as page:
        for has_started_empty in False, True:
            stop(3)
            run(3, f"rm -r {DATA}")
            if has_started_empty:
                start(3)
                # The store has been restored, so its token is no longer the one in the configuration. The archive knows both.
                assert members[3].status() == 1 and "runbooks/lost-disk.md" in members[3].output(), members[3].report()
            wait_for_members(1, 2)
            page.run(3, "export ETCDCTL")
            page.run(3, "systemctl stop")
            page.repair(3, "member repair")
            page.final_check()


def lost_quorum():
    with Page("runbooks/lost-quorum.md") as page:
        for machine in 1, 2, 3:
            page.run(machine, "systemctl stop")
        run(2, f"rm -r {DATA}")
        assert "never received data" not in page.run(1, "doctor --data-dir")
        page.run(1, "member recover")
        salvaged = page.run(1, "--salvage")
        page.run(1, "snapshot ls")
        run_printed_restore(salvaged)
        page.run(1, "systemctl start")
        wait_for_members(1)
        page.run(2, "export ETCDCTL")
        page.repair(2, "--peer-urls")
        page.repair(3, "--rejoin")
        page.final_check()


def salvage():
    with Page("runbooks/salvage.md") as page:
        for machine in 1, 2, 3:
            page.run(machine, "systemctl stop")
        run(1, f"rm {DATA}/member/state/CURRENT")
        run_printed_restore(page.run(1, "--salvage"))
        page.run(1, "systemctl start")
        wait_for_members(1)
        for machine in 2, 3:
            Page("runbooks/lost-quorum.md").repair(machine, "--rejoin")
        page.final_check()


def restore_store():
    run(1, "etcdctl put mistake no; fairlead snapshot save backup.db")
    variables["MOMENT"] = datetime.datetime.now(datetime.timezone.utc).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
    run(1, "etcdctl put mistake yes")
    wait_for('fairlead snapshot changes "$ARCHIVE" --prefix mistake | grep -c PUT | grep -x 2')

    def from_archive():
        variables["POINT"] = re.search(r"--to-point '(.*)'", page.run(1, "--to-time")).group(1)
        for machine in 2, 3:
            page.run(machine, "$POINT")

    def from_backup():
        page.run(1, "snapshot status")
        for machine in 1, 2, 3:
            run(machine, f"rm -r {DATA}; mkdir {DATA}")
            page.run(machine, "restore backup.db")

    with Page("runbooks/restore-store.md") as page:
        for restore in from_archive, from_backup:
            for machine in 1, 2, 3:
                page.run(machine, "systemctl stop")
            restore()
            for machine in 1, 2, 3:
                page.run(machine, "systemctl start")
            page.final_check()
            run(1, "etcdctl get mistake --print-value-only | grep -x no; etcdctl put mistake yes")


def main():
    program = os.path.abspath(sys.argv[1])
    directory = tempfile.mkdtemp(prefix="fairlead-runbooks-")
    os.chdir(directory)
    os.mkdir("bin")
    os.symlink(program, "bin/fairlead")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    try:
        set_up()
        for scenario in (
            deleted_keys, failing_archive, expired_certificate, full_quota, restore_store, damaged_member, lost_disk, lost_quorum, salvage,
        ):
            scenario()
    except AssertionError:
        for machine, member in members.items():
            print(f"the log of n{machine} ends with:\n{member.output()[-3000:]}", file=sys.stderr)
        raise
    finally:
        for command in running:
            command.stop()
        shutil.rmtree(directory)


if __name__ == "__main__":
    main()
