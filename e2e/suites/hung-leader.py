#!/usr/bin/env python3
"""Hangs the leader's disk under load, on Fairlead and on etcd, and compares how long the two other members do not serve.

usage: hung-leader.py FAIRLEAD OUT_DIR [ROUNDS]

Each round starts three members of each store on loopback, with default flags. `fairlead chaos run --endpoints` measures the
gaps. Fails if Fairlead's median gap in writes or in lease renewals is more than twice etcd's. Needs etcd, etcdctl and strace.
"""

import contextlib
import json
import os
import socket
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

RATIO_MAX = 2
HANG_SECONDS = 30
PUT_BYTES = 1 << 20
PUT_INTERVAL_SECONDS = 0.2
# A leader that stays serves until its memtables are full, so less load could hide the longest gap.
HUNG_PUTS_MIN = 48
KINDS = {"write": "writes", "renewal": "lease renewals"}


def free_urls(count):
    with contextlib.ExitStack() as stack:
        sockets = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return [f"http://127.0.0.1:{it.getsockname()[1]}" for it in sockets]


def etcdctl(url, *arguments, value=b""):
    return subprocess.run(["etcdctl", f"--endpoints={url}", "--command-timeout=1s", *arguments], input=value, capture_output=True)


def start_cluster(stack, program, data, out):
    """Returns the pid of each client URL."""
    urls, pids = free_urls(6), {}
    members = list(zip(["n1", "n2", "n3"], urls[:3], urls[3:]))
    cluster = ",".join(f"{name}={peer}" for name, _, peer in members)
    for name, client, peer in members:
        flags = [f"--name={name}", f"--data-dir={data / name}", f"--initial-cluster={cluster}"]
        flags += [f"--listen-client-urls={client}", f"--advertise-client-urls={client}"]
        flags += [f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}"]
        with open(out / f"{name}.log", "w") as log:
            process = stack.enter_context(subprocess.Popen(program + flags, stdout=log, stderr=log))
        stack.callback(process.kill)
        pids[client] = process.pid
    return pids


def find_leader(urls):
    """Returns the leader's URL and id."""
    deadline = time.monotonic() + 30
    while time.monotonic() < deadline:
        asked = etcdctl(",".join(urls), "endpoint", "status", "--write-out=json")
        for it in json.loads(asked.stdout) if asked.returncode == 0 else []:
            if it["Status"].get("leader") == it["Status"]["header"]["member_id"]:
                return it["Endpoint"], it["Status"]["leader"]
        time.sleep(0.2)
    sys.exit("hung-leader: the cluster elected no leader")


def write_faults(path, leader, leader_id, pid, pid_file, trace):
    strace = f"strace -f -qq -p {pid} -o {trace} -e trace=fsync,fdatasync -e inject=fsync,fdatasync:delay_enter=600s"
    still_leads = f"""etcdctl --endpoints={leader} endpoint status --write-out=json | grep -q '"leader":{leader_id},'"""
    fault = {
        "name": "hung disk",
        "start": f"{still_leads}; {strace} & echo $! >{pid_file}",
        "end": f'kill "$(cat {pid_file})"; rm {pid_file}; grep -q "sync(" {trace}',
        "for": f"{HANG_SECONDS}s",
        "may-go-unnoticed": True,
    }
    path.write_text(json.dumps({"faults": [fault]}))


def load(url, stop, pid_file, hung_puts):
    value, took = os.urandom(PUT_BYTES), 0
    while not stop.wait(max(0, PUT_INTERVAL_SECONDS - took)):
        begun = time.monotonic()
        if etcdctl(url, "put", "ballast", value=value).returncode == 0 and pid_file.exists():
            hung_puts.append(begun)
        took = time.monotonic() - begun


def measure(fairlead, program, out):
    """Returns the longest gap of each kind in ms, the large puts during the hang, and the exit status of the chaos run."""
    with contextlib.ExitStack() as stack:
        data = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="fairlead-hung-leader-")))
        pids = start_cluster(stack, program, data, out)
        leader, leader_id = find_leader(pids)
        others, pid_file = [url for url in pids if url != leader], data / "strace.pid"
        write_faults(out / "faults.json", leader, leader_id, pids[leader], pid_file, data / "trace")
        stop, hung_puts = threading.Event(), []
        writer = threading.Thread(target=load, args=(others[0], stop, pid_file, hung_puts))
        writer.start()
        stack.callback(writer.join)
        stack.callback(stop.set)
        # A fault file needs every voter. The leader comes last, so that the first two endpoints are the measured ones.
        endpoints = ",".join([*others, leader])
        command = [fairlead, "chaos", "run", "--endpoints", endpoints, "--faults", out / "faults.json", "--out", out]
        with open(out / "chaos.txt", "w") as log:
            status = subprocess.run(command, stdout=log, stderr=log).returncode
    records = [line for history in out.glob("*.jsonl") for line in history.read_text().splitlines() if '"witnessed"' in line]
    if len(records) != 1:
        sys.exit(f"hung-leader: the fault was not measured; see {out}/chaos.txt")
    figures = json.loads(records[0])["fault"]["step"]["witnessed"]["figures"]
    return {kind: max(figures[f"endpoint_{n}_{kind}_gap_ms"] for n in (1, 2)) for kind in KINDS}, len(hung_puts), status


def main(fairlead, out, rounds="5"):
    programs, failed = {"fairlead": [fairlead, "store"], "etcd": ["etcd"]}, False
    measured = {store: [] for store in programs}
    os.makedirs(out, exist_ok=True)
    for number in range(1, int(rounds) + 1):
        for store, program in programs.items():
            gaps, puts, status = measure(fairlead, program, Path(tempfile.mkdtemp(prefix=f"{store}-{number}-", dir=out)))
            measured[store].append(gaps)
            shown = ", ".join(f"{gaps[kind]} ms without {name}" for kind, name in KINDS.items())
            print(f"hung-leader: round {number}, {store}: {shown}; {puts} MiB during the hang; exit status {status}", flush=True)
            if store == "fairlead" and (status != 0 or puts < HUNG_PUTS_MIN):
                print(f"hung-leader: a round needs exit status 0 and {HUNG_PUTS_MIN} MiB")
                failed = True
    for kind, name in KINDS.items():
        ours, etcd = (statistics.median(gaps[kind] for gaps in measured[store]) for store in programs)
        print(f"hung-leader: {name}: median gap {ours:.0f} ms, etcd {etcd:.0f} ms, ratio {ours / etcd:.2f} (at most {RATIO_MAX})")
        failed |= ours > RATIO_MAX * etcd
    return int(failed)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]) if len(sys.argv) in (3, 4) else __doc__)
