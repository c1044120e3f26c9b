#!/usr/bin/python3 -B
"""Runs the command lines, variables and probes of packaging/compose/compose.yaml, as docker-compose resolves them, in the image.

No Docker engine is involved. As under Docker, a name resolves only while its container runs, and each start gives a new address.
Usage: compose.py IMAGE.oci.tar
"""

import itertools
import json
import os
import shutil
import subprocess
import sys

import sandbox
from sandbox import eventually, run

COMPOSE = [sandbox.CACHE / "compose/bin/docker-compose", "--file", sandbox.TOP / "packaging/compose/compose.yaml"]


class Service:
    numbers = itertools.count(1)
    addresses = {}

    def __init__(self, name, settings, image, work):
        self.name, self.settings, self.image, self.work = name, settings, image, work
        self.mounts = {volume["target"]: work / "volumes" / volume["source"] for volume in settings["volumes"]}
        self.mounts |= {path: work / "tmpfs" / name / path.strip("/") for path in settings["tmpfs"]}

    def command(self, arguments):
        mounts = self.mounts | {"/etc/hosts": self.work / "hosts"}
        return ["ip", "netns", "exec", self.host, *sandbox.container(self.image, arguments, mounts, self.settings["environment"])]

    def publish(self):
        (self.work / "hosts").write_text("127.0.0.1 localhost\n" + "".join(f"{ip} {name}\n" for name, ip in self.addresses.items()))

    def start(self):
        number = next(self.numbers)
        self.host = f"host{number}"
        self.addresses[self.name] = sandbox.add_host(self.host, number)
        self.publish()
        for directory in self.mounts.values():
            directory.mkdir(parents=True, exist_ok=True)
        with open(self.work / "logs" / f"{self.name}.log", "a") as log:
            self.process = subprocess.Popen(self.command(self.settings["command"]), stderr=log)

    def stop(self):
        self.process.terminate()
        self.process.wait(30)
        run("ip", "netns", "delete", self.host)
        del self.addresses[self.name]
        self.publish()

    def is_healthy(self):
        kind, *probe = self.settings["healthcheck"]["test"]
        assert kind == "CMD", "the image has no shell"
        assert self.process.poll() is None, f"{self.name} has exited"
        return subprocess.run(self.command(probe), capture_output=True).returncode == 0

    def etcdctl(self, *arguments):
        return run(*self.command(["etcdctl", "--command-timeout=30s", *arguments]))


def start(services):
    for service in services:
        service.start()
    for service in services:
        eventually(f"{service.name} passes its probe", service.is_healthy)


def main(work, archive):
    name, image = sandbox.unpack(archive, work / "image")
    (work / "logs").mkdir()
    unset = subprocess.run([*COMPOSE, "config"], capture_output=True, text=True, env={})
    assert unset.returncode != 0 and "FAIRLEAD_IMAGE" in unset.stderr, unset
    resolved = json.loads(run(*COMPOSE, "config", "--format=json", env=os.environ | {"FAIRLEAD_IMAGE": name}))["services"]
    for settings in resolved.values():
        assert settings["image"] == name and {port["host_ip"] for port in settings["ports"]} == {"127.0.0.1"}, settings
    first, second, third = services = [Service(key, settings, image, work) for key, settings in resolved.items()]
    print("compose: docker-compose accepts the file")

    first.start()
    assert not first.is_healthy(), "the probe passes without a quorum"
    start([second, third])
    eventually("the first member passes its probe", first.is_healthy)
    first.etcdctl("put", "greeting", "hello")
    members = first.etcdctl("member", "list")
    assert members.count(", started, ") == 3, members
    second.etcdctl("endpoint", "health", "--cluster")
    print("compose: three members pass their probes, and one alone does not")

    first.stop()
    eventually("two members pass their probes", lambda: second.is_healthy() and third.is_healthy())
    second.etcdctl("put", "greeting", "again")
    start([first])
    for service in services:
        service.stop()
    start(services)
    for service in services:
        assert service.etcdctl("get", "greeting", "--print-value-only") == "again\n"
        assert service.etcdctl("member", "list") == members
    print("compose: the data outlives new containers with new addresses, for one member and for all")

    third.stop()
    shutil.rmtree(third.mounts["/var/lib/etcd"])
    third.start()
    assert third.process.wait(120) != 0
    assert "its disk was emptied" in (work / "logs/etcd3.log").read_text()
    print("compose: a member that has lost its volume exits")

    first.etcdctl("user", "add", "root:secret")
    first.etcdctl("auth", "enable")
    assert not first.is_healthy(), "the manual says that the probe needs a user"
    first.settings["environment"]["ETCDCTL_USER"] = "root:secret"
    eventually("the probe passes with a user", first.is_healthy)
    print("compose: passed")


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__.splitlines()[-1])
    directory = sandbox.enter()
    try:
        main(directory, sys.argv[1])
    except Exception:
        sandbox.show_logs(directory)
        raise
