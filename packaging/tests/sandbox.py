"""Namespaces, a network and containers for the tests of the image. It needs root, and no container engine.

A container here is a process in the image's read-only root, without capabilities. It has no cgroup or PID namespace of its own.
"""

import ctypes
import json
import os
import subprocess
import sys
import tarfile
import tempfile
import time
from pathlib import Path

TOP = Path(__file__).resolve().parents[2]
CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "fairlead"
PR_CAPBSET_DROP, PR_SET_NO_NEW_PRIVS = 24, 38


def enter():
    """Runs the calling script again in namespaces that end with it, and returns its temporary directory there."""
    if os.getpid() != 1:
        if os.geteuid() != 0:
            sys.exit("the namespaces of this test need root")
        unshare = "unshare --net --mount --pid --fork --kill-child --mount-proc --propagation private".split()
        # Without the caller's proxies and kubeconfig.
        kept = {name: value for name, value in os.environ.items() if name in ("PATH", "HOME", "XDG_CACHE_HOME") or name.startswith("FAIRLEAD_")}
        with tempfile.TemporaryDirectory() as work:
            sys.exit(subprocess.call([*unshare, sys.executable, "-Bu", *sys.argv], env=kept | {"TMPDIR": work}))
    # `ip netns` keeps its names in /run.
    run("mount", "-t", "tmpfs", "tmpfs", "/run")
    run("ip", "link", "add", "lan", "up", "type", "bridge")
    return Path(os.environ["TMPDIR"])


def run(*command, timeout=600, **options):
    """Returns the output of a command, which must succeed."""
    done = subprocess.run(list(map(str, command)), text=True, capture_output=True, timeout=timeout, **options)
    if done.returncode != 0:
        raise RuntimeError(f"{' '.join(done.args)} exited with status {done.returncode}:\n{done.stdout}{done.stderr}")
    return done.stdout


def eventually(what, check, seconds=120):
    deadline = time.monotonic() + seconds
    while not check():
        assert time.monotonic() < deadline, f"timed out after {seconds} s: {what}"
        time.sleep(0.5)


def show_logs(work):
    for log in sorted(work.glob("**/*.log")):
        if log.parent.name == "logs":
            print(f"==> {log.relative_to(work)}", *log.read_text(errors="replace").splitlines()[-10:], sep="\n")


def add_host(name, number):
    """Creates a network namespace on the bridge, and returns its address."""
    address = f"192.0.2.{number}"
    run("ip", "netns", "add", name)
    run("ip", "link", "add", f"port{number}", "up", "master", "lan", "type", "veth", "peer", "eth0", "netns", name)
    run("ip", "-n", name, "address", "add", f"{address}/24", "dev", "eth0")
    for link in "lo", "eth0":
        run("ip", "-n", name, "link", "set", link, "up")
    run("ip", "-n", name, "route", "add", "default", "dev", "eth0")
    return address


def unpack(archive, root):
    """Unpacks an OCI archive of one layer, and returns the image's name and what `container` needs of it."""
    with tarfile.open(archive) as files:

        def blob(descriptor):
            return files.extractfile("blobs/" + descriptor["digest"].replace(":", "/")).read()

        [listed] = json.load(files.extractfile("index.json"))["manifests"]
        manifest = json.loads(blob(listed))
        [layer] = manifest["layers"]
        root.mkdir()
        subprocess.run(["tar", "-xzC", root], input=blob(layer), check=True)
        config = json.loads(blob(manifest["config"]))["config"]
    environment = dict(variable.split("=", 1) for variable in config["Env"])
    return listed["annotations"]["io.containerd.image.name"], {"root": str(root), "env": environment, "cwd": config["WorkingDir"]}


def container(image, command, mounts, environment=None):
    """The command line that runs `command` in an image. `mounts` maps paths inside to paths outside."""
    mounts = {inside: str(outside) for inside, outside in mounts.items()}
    spec = image | {"command": command, "mounts": mounts, "env": image["env"] | (environment or {})}
    return ["unshare", "--mount", sys.executable, "-B", __file__, json.dumps(spec)]


def become_container(root, cwd, env, command, mounts):
    mounts = {"/proc": "/proc", "/dev/null": "/dev/null"} | mounts
    for inside, outside in mounts.items():
        target = Path(root + inside)
        target.parent.mkdir(parents=True, exist_ok=True)
        if not target.exists():
            target.mkdir(exist_ok=True) if Path(outside).is_dir() else target.touch()
    run("mount", "--bind", "-o", "ro", root, root)
    for inside, outside in mounts.items():
        run("mount", "--bind", outside, root + inside)
    libc, last = ctypes.CDLL(None), int(Path("/proc/sys/kernel/cap_last_cap").read_text())
    os.chroot(root)
    os.chdir(cwd)
    for capability in range(last + 1):
        assert libc.prctl(PR_CAPBSET_DROP, capability, 0, 0, 0) == 0
    assert libc.prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) == 0
    program = next(path for directory in env["PATH"].split(":") if (path := Path(directory, command[0])).exists())
    os.execve(program, command, env)


if __name__ == "__main__":
    become_container(**json.loads(sys.argv[1]))
