#!/usr/bin/env python3
"""Restarts an apiserver whose store holds large Secrets behind a link of 100 Mbit/s, and times its first get and its load.

usage: slow-link.py FAIRLEAD [MEGABYTES [KUBE_APISERVER]]

Runs in a network namespace of its own, so it needs root, and tc. MEGABYTES is the size in the store (1000). Upstream's apiserver,
if given, reads the same store afterwards. Fails if our first get takes over 2 s, or our load over 1.3 times the transfer time.
"""

import base64
import contextlib
import http.client
import json
import os
import ssl
import subprocess
import sys
import tempfile
import time

BITS_PER_SECOND = 100_000_000
SECRET_BYTES = 500_000
GET_SECONDS_MAX, LOAD_RATIO_MAX = 2, 1.3
SECRETS = "/api/v1/namespaces/default/secrets"
STORE = "http://127.0.0.1:2379"
APISERVER_FLAGS = f"""--etcd-servers={STORE} --cert-dir=certs --token-auth-file=tokens --authorization-mode=RBAC
    --bind-address=127.0.0.1 --advertise-address=10.0.0.1 --service-cluster-ip-range=10.96.0.0/16
    --service-account-issuer=test --service-account-key-file=key --service-account-signing-key-file=key""".split()
# Only what the store sends is limited.
LIMIT_LINK = f"""tc qdisc add dev lo root handle 1: htb
    tc class add dev lo parent 1: classid 1:1 htb rate {BITS_PER_SECOND}bit burst 128k cburst 128k quantum 9000
    tc filter add dev lo parent 1: protocol ip u32 match ip sport 2379 0xffff flowid 1:1"""
TLS = ssl._create_unverified_context()


def shell(commands):
    subprocess.run(["sh", "-ec", commands], check=True)


@contextlib.contextmanager
def running(*command):
    with open("log", "ab") as log, subprocess.Popen(command, stdout=log, stderr=log) as process:
        try:
            yield
        finally:
            process.kill()


def status(path, body=None):
    headers = {"Authorization": "Bearer admin", "Content-Type": "application/json"}
    with contextlib.closing(http.client.HTTPSConnection("127.0.0.1", 6443, context=TLS, timeout=70)) as connection:
        try:
            connection.request("POST" if body else "GET", path, body, headers)
            response = connection.getresponse()
            response.read()
            return response.status
        except OSError:
            return None


def seconds_until(path, started, limit):
    while status(path) != 200:
        if time.monotonic() - started > limit:
            return float("inf")
        time.sleep(0.05)
    return time.monotonic() - started


def fill(count):
    if seconds_until("/readyz", time.monotonic(), 60) > 60:
        sys.exit(f"the apiserver did not start:\n{open('log').read()[-2000:]}")
    for number in range(count):
        data = base64.b64encode(os.urandom(SECRET_BYTES * 3 // 4)).decode()
        code = status(SECRETS, json.dumps({"metadata": {"name": f"s{number}"}, "data": {"a": data}}))
        if code != 201:
            sys.exit(f"creating Secret {number} returned {code}")


def measure(name, command, transfer):
    started, limit = time.monotonic(), 60 + 3 * transfer
    with running(*command, *APISERVER_FLAGS):
        get = seconds_until(f"{SECRETS}/s0", started, limit)
        # Only the cache serves this list.
        load = seconds_until("/api/v1/secrets?resourceVersion=0&labelSelector=none", started, limit)
    print(f"{name}: first get after {get:.1f} s, loaded after {load:.1f} s ({load / transfer:.2f} times the transfer)", flush=True)
    return get <= GET_SECONDS_MAX and load <= LOAD_RATIO_MAX * transfer


def main(fairlead, megabytes="1000", upstream=None):
    fairlead, upstream = os.path.abspath(fairlead), upstream and os.path.abspath(upstream)
    count = int(megabytes) * 1_000_000 // SECRET_BYTES
    transfer = 8 * count * SECRET_BYTES / BITS_PER_SECOND
    with tempfile.TemporaryDirectory() as directory:
        os.chdir(directory)
        shell("ip link set lo up mtu 9000; openssl genrsa -out key 2048; echo admin,admin,1,system:masters >tokens")
        with running(fairlead, "store", "--data-dir=store", f"--quota-backend-bytes={8 << 30}"):
            with running(fairlead, "apiserver", *APISERVER_FLAGS):
                fill(count)
            shell(LIMIT_LINK)
            passed = measure("Fairlead", [fairlead, "apiserver"], transfer)
            if upstream:
                measure("upstream", [upstream], transfer)
    return 0 if passed else 1


if __name__ == "__main__":
    if not 2 <= len(sys.argv) <= 4 or sys.argv[1].startswith("-"):
        sys.exit(__doc__)
    # Only the child of `unshare` below is process 1, so the machine's own interfaces are never touched.
    if os.getpid() != 1 or "SLOW_LINK_UNSHARED" not in os.environ:
        command = ["unshare", "--net", "--pid", "--fork", "--mount-proc", "--kill-child", sys.executable, *sys.argv]
        os.execvpe("unshare", command, dict(os.environ, SLOW_LINK_UNSHARED="1"))
    sys.exit(main(*sys.argv[1:]))
