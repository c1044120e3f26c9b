#!/usr/bin/env python3
"""Moves three etcd members to Fairlead under kube-apiserver and a load of writes, and measures the pause.

Fails if an acknowledged write or a renewed lease is lost, the members' hashes differ from each other's or from etcd's,
kube-apiserver lists again, a member needs a snapshot, or writes pause for too long. Everything runs on loopback, in a
directory under TMPDIR that needs six times the size. Needs etcd, etcdctl and openssl.

Another script can import `Stage` and `move`, and go on from the moved cluster.
"""

import argparse
import base64
import contextlib
import http.client
import itertools
import json
import os
import shutil
import signal
import ssl
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

CLIENT_PORT, PEER_PORT, API_PORT = 23790, 23800, 26443
LEASE_TTL = 15
PROGRESS_SECONDS = 5
PUT_INTERVAL_SECONDS = 0.015
VALUE_BYTES = 3000
TOKEN = "move"
CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"
ERRORS = (OSError, http.client.HTTPException, ValueError)


class Failure(Exception):
    pass


def say(text):
    print(time.strftime("%T"), text, flush=True)


def encode(data):
    return base64.b64encode(data if isinstance(data, bytes) else data.encode()).decode()


def request(connection, path, body=None, headers=None):
    try:
        connection.request("GET" if body is None else "POST", path, None if body is None else json.dumps(body), headers or {})
        response = connection.getresponse()
        text = response.read().decode()
        if response.status >= 300:
            raise ValueError(f"{path}: {response.status} {text[:200]}")
        return text
    except ERRORS:
        connection.close()
        raise


def wait_for(what, condition, seconds):
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        with contextlib.suppress(*ERRORS):
            if result := condition():
                return result
        time.sleep(0.05)
    raise Failure(f"timed out after {seconds} s waiting for {what}")


class Process:
    def __init__(self, command, log):
        self.log = log
        with open(log, "wb") as out:
            self.child = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=out, stderr=out)

    def has_logged(self, text):
        return text in self.log.read_text(errors="replace")

    def wait_for_log(self, text, seconds):
        wait_for(f"{text!r} in {self.log}", lambda: self.has_logged(text) or self.child.poll() is not None, seconds)
        if not self.has_logged(text):
            raise Failure(f"exited with status {self.child.returncode}; see {self.log}")


class Member:
    def __init__(self, stage, number):
        self.stage, self.name, self.host, self.process = stage, f"m{number}", stage.hosts[number], None
        self.url, self.data = f"http://{self.host}:{CLIENT_PORT}", stage.directory / self.name
        peer = f"http://{self.host}:{PEER_PORT}"
        self.flags = [
            f"--name={self.name}",
            f"--data-dir={self.data}",
            f"--listen-client-urls={self.url}",
            f"--advertise-client-urls={self.url}",
            f"--listen-peer-urls={peer}",
            f"--initial-advertise-peer-urls={peer}",
            "--initial-cluster=" + ",".join(f"m{at}=http://{host}:{PEER_PORT}" for at, host in enumerate(stage.hosts)),
            f"--quota-backend-bytes={8 << 30}",
        ]

    def start_etcd(self):
        etcd = self.stage.settings.etcd
        is_old = subprocess.check_output([etcd, "--version"], text=True).split()[2].startswith(("3.4.", "3.5."))
        # As kubeadm sets it. Otherwise a quiet watch falls behind the compactions, and any restart makes it list again.
        progress = f"--{'experimental-' if is_old else ''}watch-progress-notify-interval={PROGRESS_SECONDS}s"
        # So that etcd purges the WAL of the initial load, which would take as much space as its database.
        self.process = self.stage.spawn([etcd, *self.flags, progress, "--snapshot-count=1000"], f"{self.name}-etcd")

    def start_fairlead(self):
        self.process = self.stage.spawn([self.stage.settings.binary, "store", *self.flags], f"{self.name}-fairlead")

    def connect(self, timeout):
        return http.client.HTTPConnection(self.host, CLIENT_PORT, timeout=timeout)

    def call(self, path, body, timeout=60):
        with contextlib.closing(self.connect(timeout)) as connection:
            return json.loads(request(connection, f"/v3/{path}", body))

    def revision(self):
        return int(self.call("kv/range", {"key": encode("/")})["header"]["revision"])

    def hash(self, revision):
        """The hash at `revision`, and the compact revision that it depends on."""
        command = ["etcdctl", f"--endpoints={self.url}", "--command-timeout=600s", "-w=json", "endpoint", "hashkv", f"--rev={revision}"]
        found = json.loads(subprocess.run(command, check=True, stdout=subprocess.PIPE).stdout)[0]["HashKV"]
        return found["hash"], found["compact_revision"]


class Stage(contextlib.ExitStack):
    """Three etcd members with data, kube-apiserver, a renewed lease, and writers. All end with the `with` block."""

    def __init__(self, settings):
        super().__init__()
        self.settings, self.directory = settings, Path(tempfile.mkdtemp(prefix="move-"))
        self.hosts = [f"127.75.{os.getpid() % 256}.{number}" for number in (1, 2, 3)]
        self.members = [Member(self, number) for number in range(3)]
        self.endpoints = ",".join(member.url for member in self.members)
        self.stopped, self.spawned, self.keys = threading.Event(), itertools.count(), itertools.count()
        # The time, key and revision of each acknowledged put; the time and name of each ConfigMap; the names that a watch saw.
        self.puts, self.created, self.watched = [], [], set()

    def __exit__(self, *error):
        self.stopped.set()
        super().__exit__(*error)
        for member in self.members:
            shutil.rmtree(member.data, ignore_errors=True)
        say(f"the logs are in {self.directory}")

    def spawn(self, command, name):
        process = Process(command, self.directory / f"{next(self.spawned):02}-{name}.log")
        self.callback(process.child.wait)
        self.callback(process.child.kill)
        return process

    def in_background(self, work, *arguments):
        threading.Thread(target=work, args=arguments, daemon=True).start()

    def set_up(self):
        for member in self.members:
            member.start_etcd()
        for member in self.members:
            wait_for("etcd", member.revision, 60)
        self.fill(self.settings.size * 0.95)
        self.members[0].call("kv/compaction", {"revision": self.members[0].revision(), "physical": True}, timeout=600)
        self.start_apiserver()
        lease = self.members[0].call("lease/grant", {"TTL": LEASE_TTL})["ID"]
        self.members[0].call("kv/put", {"key": encode("/leased"), "lease": lease})
        self.renewer = self.spawn(["etcdctl", f"--endpoints={self.endpoints}", "lease", "keep-alive", f"{int(lease):x}"], "lease")
        for member in self.members:
            self.in_background(self.put, member)
        self.in_background(self.create)
        self.in_background(self.watch)
        self.writes_go_on()

    def fill(self, mebibytes):
        member, keys = self.members[0], self.keys
        status = lambda: member.call("maintenance/status", {})
        while int(status()["dbSize"]) < mebibytes * (1 << 20):
            # Half of each value can be compressed, as with Kubernetes' objects.
            value = lambda: encode(os.urandom(VALUE_BYTES // 2).ljust(VALUE_BYTES, b"v"))
            puts = [{"request_put": {"key": encode(f"/fill/{key % 997}/{key}"), "value": value()}} for key in itertools.islice(keys, 128)]
            wait_for("a Txn", lambda: member.call("kv/txn", {"success": puts}), 120)
        say(f"etcd {status()['version']} has {int(status()['dbSize']) >> 20} MiB in {next(keys)} keys")

    def start_apiserver(self):
        key, tokens = self.directory / "accounts.key", self.directory / "tokens.csv"
        subprocess.run(["openssl", "genrsa", "-out", key, "2048"], check=True, capture_output=True)
        tokens.write_text(f"{TOKEN},admin,admin,system:masters\n")
        flags = [
            f"--etcd-servers={self.endpoints}",
            f"--bind-address={self.hosts[0]}",
            f"--secure-port={API_PORT}",
            f"--advertise-address={self.hosts[0]}",
            "--endpoint-reconciler-type=none",
            # A compaction at another time would change the hashes that are compared.
            "--etcd-compaction-interval=0",
            f"--cert-dir={self.directory}",
            f"--token-auth-file={tokens}",
            f"--service-account-key-file={key}",
            f"--service-account-signing-key-file={key}",
            "--service-account-issuer=https://kubernetes.default.svc",
            "--service-cluster-ip-range=10.96.0.0/16",
        ]
        self.spawn([Path(self.settings.kubernetes) / "kube-apiserver", *flags], "apiserver")
        wait_for("kube-apiserver", lambda: self.api("/readyz") and self.api("/api/v1/namespaces/default"), 180)

    def connect_api(self, timeout):
        return http.client.HTTPSConnection(self.hosts[0], API_PORT, timeout=timeout, context=ssl._create_unverified_context())

    def api(self, path, body=None):
        with contextlib.closing(self.connect_api(30)) as connection:
            return request(connection, path, body, {"Authorization": f"Bearer {TOKEN}", "Content-Type": "application/json"})

    def lists(self):
        """How often kube-apiserver has filled a watch cache from a list."""
        lines = self.api("/metrics").splitlines()
        return sum(int(line.split()[-1]) for line in lines if line.startswith("apiserver_watch_cache_initializations_total"))

    def put(self, member):
        connection = member.connect(1)
        for number in itertools.count():
            if self.stopped.wait(PUT_INTERVAL_SECONDS):
                return
            # A put that fails is never repeated, so a key has one version.
            key = f"/load/{member.name}/{number}"
            with contextlib.suppress(*ERRORS):
                response = json.loads(request(connection, "/v3/kv/put", {"key": encode(key), "value": encode(key)}))
                self.puts.append((time.monotonic(), key, response["header"]["revision"]))

    def create(self):
        for number in itertools.count():
            if self.stopped.wait(0.1):
                return
            with contextlib.suppress(*ERRORS):
                self.api(CONFIG_MAPS, {"metadata": {"name": f"move-{number}"}})
                self.created.append((time.monotonic(), f"move-{number}"))

    def watch(self):
        """One watch, which is not opened again."""
        with contextlib.suppress(*ERRORS, KeyError):
            connection = self.connect_api(None)
            connection.request("GET", f"{CONFIG_MAPS}?watch=true&timeoutSeconds=86400", headers={"Authorization": f"Bearer {TOKEN}"})
            for line in connection.getresponse():
                self.watched.add(json.loads(line)["object"]["metadata"]["name"])

    def writes_go_on(self, config_maps=10):
        puts, created = len(self.puts) + 200, len(self.created) + config_maps
        wait_for("writes", lambda: len(self.puts) >= puts and len(self.created) >= created, 600)

    def losses(self):
        """What the members or kube-apiserver lack of all that has been acknowledged."""
        puts, names, found = list(self.puts), {name for _, name in self.created}, []
        for member in self.members:
            everything = {"key": encode("/load/"), "range_end": encode("/load0"), "keys_only": True}
            kvs = wait_for(f"a read at {member.name}", lambda: member.call("kv/range", everything), 600)["kvs"]
            stored = {kv["key"]: (kv["mod_revision"], kv["version"]) for kv in kvs}
            lost = [key for _, key, revision in puts if stored.get(encode(key)) != (revision, "1")]
            found += [f"{member.name} has lost or repeated {len(lost)} puts, first {lost[0]}"] if lost else []
        if self.renewer.child.poll() is not None:
            found.append(f"etcdctl has stopped renewing its lease of {LEASE_TTL} s")
        if "kvs" not in self.members[0].call("kv/range", {"key": encode("/leased")}):
            found.append("the key of the lease is gone")
        if lost := names - {it["metadata"]["name"] for it in json.loads(self.api(CONFIG_MAPS))["items"]}:
            found.append(f"{len(lost)} ConfigMaps are lost")
        try:
            wait_for("the watch", lambda: names <= self.watched, 30)
        except Failure:
            found.append("a client's watch has ended, or missed a ConfigMap")
        say(f"checked {len(puts)} puts and {len(names)} ConfigMaps")
        return found


def longest_gap(events, since, until):
    times = [since, *sorted(event[0] for event in list(events) if since < event[0] < until), until]
    return max(later - earlier for earlier, later in zip(times, times[1:]))


def move(stage):
    """Moves the members, and returns what went wrong."""
    settings, members = stage.settings, stage.members
    commands, earlier, since = [], members[0].revision(), time.monotonic()
    for member in [] if settings.full else members:
        began = time.monotonic()
        commands.append(stage.spawn([settings.binary, "import-ahead", *member.flags], f"{member.name}-ahead"))
        commands[-1].wait_for_log("ready for the switch", 3600)
        now = time.monotonic()
        say(f"{member.name} is converted after {now - began:.0f} s; etcd's writes paused for at most {longest_gap(stage.puts, began, now):.2f} s")
    # At the default size, etcd begins another WAL file meanwhile.
    stage.fill(settings.size)
    # As kube-apiserver does every five minutes, at a revision that all its watches have passed.
    time.sleep(max(0, since + 3 * PROGRESS_SECONDS - time.monotonic()))
    members[0].call("kv/compaction", {"revision": earlier})
    revision = members[0].revision()
    before, lists = members[0].hash(revision), stage.lists()
    stage.writes_go_on()

    began = time.monotonic()
    for group in [[member] for member in members] if settings.rolling else [members]:
        for member in group:
            member.process.child.send_signal(signal.Signals[f"SIG{settings.signal}"])
        for member in group:
            member.process.child.wait()
            member.start_fairlead()
        say(f"started Fairlead as {', '.join(member.name for member in group)}")
        for member in group:
            member.process.wait_for_log("imported etcd's data directory", 3600)
        # kube-apiserver's requests wait at an etcd member that has lost its quorum, until that one is moved too.
        stage.writes_go_on(config_maps=0)
    for member in members:
        member.process.wait_for_log("ready to serve client requests", 600)
    stage.writes_go_on()
    say(f"writes paused for {longest_gap(stage.puts, began, time.monotonic()):.2f} s until all members served")
    # The last work that follows from the move.
    for member in members:
        member.process.wait_for_log("moved the large values", 3600)
    # A lease that is no longer renewed takes this long to expire.
    time.sleep(LEASE_TTL + 3)
    pause, api_pause = (longest_gap(events, began, time.monotonic()) for events in (stage.puts, stage.created))
    say(f"until the members had rewritten their large values, writes paused for {pause:.2f} s; those through kube-apiserver for {api_pause:.2f} s")

    found = stage.losses()
    if pause > settings.pause_max:
        found.append(f"writes paused for more than {settings.pause_max} s")
    if lists == 0 or stage.lists() != lists:
        found.append(f"kube-apiserver had listed {lists} times, and now {stage.lists()} times")
    for member, command in zip(members, commands):
        if not member.process.has_logged("using the state that was converted ahead") or command.child.poll() != 0:
            found.append(f"{member.name} has imported in full, or import-ahead has not exited")
    found += [f"{it.name} has needed a snapshot" for it in members if it.process.has_logged("receiving a snapshot")]
    now = members[0].revision()
    hashes = [member.hash(now) for member in members if member.revision() >= now]
    if len(set(hashes)) != 1:
        found.append(f"the members' hashes and compact revisions differ: {hashes}")
    elif members[0].hash(revision) != before:
        found.append(f"the hash at revision {revision} is not etcd's")
    return found


def arguments():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", default="bin/etcd", help="Fairlead, or the store's own binary (%(default)s)")
    parser.add_argument("--size", type=int, default=2048, help="MiB in etcd's database (%(default)s)")
    parser.add_argument("--etcd", default="etcd", help="etcd's binary (%(default)s)")
    parser.add_argument("--kubernetes", default=os.environ.get("FAIRLEAD_KUBERNETES_BIN"), required="FAIRLEAD_KUBERNETES_BIN" not in os.environ, help="the directory of kube-apiserver (FAIRLEAD_KUBERNETES_BIN)")
    parser.add_argument("--rolling", action="store_true", help="move one member at a time")
    parser.add_argument("--full", action="store_true", help="do not run import-ahead")
    parser.add_argument("--signal", choices=["KILL", "TERM"], default="KILL", help="what stops etcd (%(default)s)")
    parser.add_argument("--pause-max", type=float, default=5, help="seconds for which writes may pause (%(default)s)")
    return parser


def main():
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    try:
        with Stage(arguments().parse_args()) as stage:
            stage.set_up()
            found = move(stage)
    except Failure as failure:
        found = [str(failure)]
    for problem in found:
        print(f"move: {problem}", file=sys.stderr)
    sys.exit(1 if found else 0)


if __name__ == "__main__":
    main()
