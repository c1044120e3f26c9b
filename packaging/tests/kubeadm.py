#!/usr/bin/python3 -B
"""Kubernetes' kubeadm creates three control plane nodes with the settings of docs/install.md, upgrades the store, and removes a member.

Each node has its own network, mounts and host name, and kubelet.py in the kubelet's place. Without OLD_IMAGE, the cluster begins
with IMAGE under a lower tag. Usage: kubeadm.py IMAGE.oci.tar [OLD_IMAGE.oci.tar]
"""

import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import sandbox
import yaml
from sandbox import eventually, run

PROGRAMS = Path(os.environ.get("FAIRLEAD_KUBERNETES_BIN") or sandbox.CACHE / "kubernetes/bin")
# The nodes have no container runtime, no cgroups of their own and no kernel settings of their own.
SKIP = "--skip-phases=preflight"
# /etc is an overlay, and /var/lib is empty, so kubeadm writes nothing on this machine.
PREPARE = """hostname "$1"; mount -t overlay -o "lowerdir=/etc,upperdir=$2/etc,workdir=$2/overlay" overlay /etc
mount --bind "$2/lib" /var/lib; shift 2; exec "$@" """


class Node:
    def __init__(self, work, number, version):
        self.name, self.directory, self.images = f"node{number}", work / f"node{number}", {}
        for directory in "etc", "overlay", "lib", "logs":
            (self.directory / directory).mkdir(parents=True)
        self.address, self.path = sandbox.add_host(self.name, number), f"PATH={PROGRAMS}:{work}/bin"
        kubelet = ["env", self.path, sys.executable, "-Bu", Path(__file__).with_name("kubelet.py"), self.directory, version]
        with open(self.directory / "logs/kubelet.log", "w") as log:
            isolated = ["ip", "netns", "exec", self.name, "unshare", "--mount", "--uts", "sh", "-ec", PREPARE, "sh"]
            self.kubelet = subprocess.Popen([*isolated, self.name, self.directory, *kubelet], stdout=log, stderr=log)
        # Nothing may run in the node before its mounts are there.
        eventually(f"{self.name} starts", lambda: Path(f"/proc/{self.kubelet.pid}/cmdline").read_text().startswith(sys.executable))

    def run(self, *command, **options):
        return run("nsenter", f"--target={self.kubelet.pid}", "--net", "--mount", "--uts", "env", self.path, f"HOME={self.directory}", *command, **options)

    def kubectl(self, *arguments, **options):
        return self.run("kubectl", "--kubeconfig=/etc/kubernetes/admin.conf", "--namespace=kube-system", *arguments, **options)

    def import_image(self, name, image):
        self.images[name] = image
        (self.directory / "images.json").write_text(json.dumps(self.images))

    def etcdctl(self, *arguments):
        """The image's etcdctl, with the certificate that kubeadm creates for it."""
        pki = "/etc/kubernetes/pki/etcd"
        command = ["etcdctl", "--endpoints=https://127.0.0.1:2379", "--command-timeout=60s", "--dial-timeout=60s", "--write-out=json"]
        command += [f"--cacert={pki}/ca.crt", f"--cert={pki}/healthcheck-client.crt", f"--key={pki}/healthcheck-client.key", *arguments]
        return json.loads(self.run(*sandbox.container(list(self.images.values())[-1], command, {pki: pki})))


def manual_settings(image):
    [block] = re.findall(r"```yaml\n(apiVersion: kubeadm.*?)```", (sandbox.TOP / "docs/install.md").read_text(), re.S)
    return yaml.safe_load(block.replace("TAG", image.split(":")[1]))


def check(nodes, image):
    """Each node runs the image as a voter and passes its probes, all have the same data, and each apiserver serves it."""

    def is_reported():
        pods = json.loads(nodes[0].kubectl("get", "pods", "--selector=component=etcd", "--output=json"))["items"]
        found = {(pod["spec"]["nodeName"], pod["spec"]["containers"][0]["image"], pod["status"]["phase"]) for pod in pods}
        return found == {(node.name, image, "Running") for node in nodes}

    eventually(f"all members run {image}", is_reported)
    members = nodes[0].etcdctl("member", "list")["members"]
    assert sorted((it["name"], it.get("isLearner", False)) for it in members) == [(node.name, False) for node in nodes], members
    revision = nodes[0].etcdctl("get", "/")["header"]["revision"]
    hashes = set()
    for node in nodes:
        server = f"--server=https://{node.address}:6443"
        assert node.kubectl(server, "get", "configmap/witness", "--output=jsonpath={.data.greeting}") == "hello"
        hashes.add(node.etcdctl("endpoint", "hashkv", f"--rev={revision}")[0]["HashKV"]["hash"])
    assert len(hashes) == 1, hashes
    return sorted(member["ID"] for member in members)


def main(work, archive, old_archive=None):
    new, new_image = sandbox.unpack(archive, work / "new")
    old, old_image = sandbox.unpack(old_archive, work / "old") if old_archive else (re.sub("fairlead.*", "fairlead.0.0.0.dev", new), new_image)
    # Without systemctl, kubeadm leaves this machine's services alone.
    (work / "bin").mkdir()
    for tool in "cp", "mount", "unshare":
        (work / "bin" / tool).symlink_to(shutil.which(tool))
    version = run(PROGRAMS / "kubeadm", "version", "--output=short").strip()
    first, *others = nodes = [Node(work, number, version) for number in (1, 2, 3)]
    for node in nodes:
        node.import_image(old, old_image)

    config = work / "kubeadm.yaml"
    config.write_text(yaml.safe_dump(manual_settings(old) | {"kubernetesVersion": version, "controlPlaneEndpoint": f"{first.address}:6443"}))
    assert old in first.run("kubeadm", "config", "images", "list", f"--config={config}").split()
    printed = first.run("kubeadm", "init", f"--config={config}", "--upload-certs", SKIP)
    first.kubectl("create", "configmap", "witness", "--from-literal=greeting=hello")
    check([first], old)
    print(f"kubeadm: init with {old}")

    join = re.search(r"kubeadm join [^$]*?--certificate-key \w+", printed)[0].replace("\\", "").split()
    for node in others:
        node.run(*join, SKIP)
        print(f"kubeadm: {node.name} joined")
    members = check(nodes, old)

    for node in nodes:
        node.import_image(new, new_image)
    first.kubectl("replace", "--filename=-", input=first.kubectl("get", "configmap/kubeadm-config", "--output=yaml").replace(old.split(":")[1], new.split(":")[1]))
    # Its preflight phase would run a Job and pull images.
    first.run("kubeadm", "upgrade", "apply", version, "--yes", SKIP)
    for node in others:
        node.run("kubeadm", "upgrade", "node", SKIP)
    assert check(nodes, new) == members
    print(f"kubeadm: upgrade to {new}")

    nodes[2].run("kubeadm", "reset", "phase", "remove-etcd-member")
    assert sorted(it["name"] for it in first.etcdctl("member", "list")["members"]) == ["node1", "node2"]
    first.kubectl("delete", "configmap/witness")
    print("kubeadm: node3 left; passed")


if __name__ == "__main__":
    if len(sys.argv) not in (2, 3):
        sys.exit(__doc__.splitlines()[-1])
    directory = sandbox.enter()
    try:
        main(directory, *sys.argv[1:])
    except Exception:
        sandbox.show_logs(directory)
        raise
