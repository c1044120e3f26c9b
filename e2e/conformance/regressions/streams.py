"""Exec, attach and logs that are cut short do not look complete, with the real kubectl."""

import contextlib
import datetime
import os
import pathlib
import re
import signal
import socket
import subprocess
import threading
import time
import uuid

from notation import PATIENCE, case, eventually, has, same, table

TICKS = "while echo tick; do sleep 0.2; done"
GAP = r"\[fairlead: log lines are missing here\]"


def kubectl(t, protocol, *arguments):
    environment = {**os.environ, "KUBECTL_REMOTE_COMMAND_WEBSOCKETS": str(protocol == "WebSocket").lower()}
    pipes = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    process = subprocess.Popen(["kubectl", "-n", t.ns, *arguments], env=environment, **pipes)
    t.cleanup.callback(process.kill)
    return process


def has_failed(process):
    errors = process.communicate(timeout=PATIENCE)[1]
    assert process.returncode == 1, f"kubectl has exited with {process.returncode}: {errors}"


@table("streams", {f"output and status arrive over {each}": each for each in ("SPDY", "WebSocket")})
def _(t, protocol):
    t.start("a")
    for script, lines, status in ("echo one", 1, 0), ("exit 7", 0, 7), ("(echo one; sleep 1; seq 9) &", 10, 0):
        process = kubectl(t, protocol, "exec", "a", "--", "sh", "-c", script)
        same((process.communicate(timeout=PATIENCE)[0].count(b"\n"), process.returncode), (lines, status))


@case("streams", "a slow reader gets all output and the status", pace="slow", needs="our-apiserver")
def _(t):
    t.start("a")
    process, size = kubectl(t, "WebSocket", "exec", "a", "--", "sh", "-c", "head -c 9000000 /dev/zero; exit 7"), 0
    while piece := process.stdout.read(10_000):
        size += len(piece)
        time.sleep(0.1)
    same((size, process.wait()), (9_000_000, 7))


def relay(t):
    """A port that leads to the apiserver, and the sockets of its clients."""
    listener, clients = t.cleanup.enter_context(socket.create_server(("127.0.0.1", 0))), []
    host, port = t.cluster.host.split(":")

    def copy(source, target):
        with contextlib.suppress(OSError), target:
            while data := source.recv(65536):
                target.sendall(data)

    def accept():
        with contextlib.suppress(OSError):
            while True:
                clients.append(listener.accept()[0])
                pair = clients[-1], socket.create_connection((host, port))
                for ends in pair, pair[::-1]:
                    threading.Thread(target=copy, args=ends, daemon=True).start()

    threading.Thread(target=accept, daemon=True).start()
    return [f"--server=https://127.0.0.1:{listener.getsockname()[1]}", f"--tls-server-name={host}"], clients


def cuts(protocol):
    return {f"{verb} fails if its connection is cut, over {protocol}": (protocol, verb) for verb in ("exec", "attach")}


@table("streams", cuts("WebSocket"))
@table("streams", cuts("SPDY"), needs="our-apiserver")
def _(t, protocol, verb):
    t.start("a", sh=TICKS)
    flags, clients = relay(t)
    process = kubectl(t, protocol, *flags, verb, "a", *["--", "sh", "-c", TICKS] * (verb == "exec"))
    same(process.stdout.readline(), b"tick\n")
    for client in clients:
        with contextlib.suppress(OSError):
            client.shutdown(socket.SHUT_RDWR)
    has_failed(process)


def restart(t, component, stop=lambda pid: os.kill(pid, signal.SIGTERM)):
    """Stops a component of the server on n1, and waits until its successor serves the pod `a`."""

    def last_started():
        log = pathlib.Path("n1.log").read_text(errors="replace")
        return int(re.findall(rf'started a component.*"{component}".*"pid": *(\d+)', log)[-1])

    def check():
        assert last_started() != stopped
        t.kubectl("exec a -- true")

    stopped = last_started()
    stop(stopped)
    eventually(check)
    t.connection.close()


@table(
    "streams",
    {f"a reader that is behind learns that the {each} has stopped": each for each in ("nodeagent", "apiserver")},
    pace="serial",
    needs="our-cluster",
)
def _(t, component):
    t.start("a", "nodeName: n1")
    script = "echo $$ >>/tmp/pids; exec yes"
    processes = [kubectl(t, protocol, "exec", "a", "--", "sh", "-c", script) for protocol in ("WebSocket", "SPDY")]
    for process in processes:
        same(process.stdout.readline(), b"y\n")
    # Its output stands still once every buffer on the way is full.
    written = "for pid in $(cat /tmp/pids); do grep wchar /proc/$pid/io; done"
    eventually(lambda: same(t.exec("a", written), t.exec("a", f"sleep 1; {written}")))
    restart(t, component)
    for process in processes:
        has_failed(process)


def log_directory(t):
    return pathlib.Path(f"/var/log/pods/{t.ns}_a_{t.get('pods/a')['metadata']['uid']}")


@case("streams", "a log reports that its disk was full", needs="our-cluster")
def _(t):
    spec = "nodeSelector: {kubernetes.io/hostname: n1}, schedulingGates: [{name: a}], restartPolicy: Never"
    t.pod("a", spec, "seq 20000")
    subprocess.run(["mount", "-t", "tmpfs", "-o", "X-mount.mkdir,size=64k", "small", log_directory(t)], check=True)
    t.cleanup.callback(subprocess.run, ["umount", "--lazy", log_directory(t)])
    t.patch("pods/a", "spec.schedulingGates: null")
    t.settled("a", "status.phase: Succeeded")
    has(t.log("a")[-500:], GAP)


@case("streams", "a log reports that its file was deleted", needs="our-cluster")
def _(t):
    t.start("a", "nodeName: n1, restartPolicy: Never", "echo one; until test -e /tmp/end; do sleep 1; done; echo two")
    t.logs("a", "one")
    (log_directory(t) / "main/0.log").unlink()
    t.exec("a", "touch /tmp/end")
    t.settled("a", "status.phase: Succeeded")
    has(t.log("a"), GAP)


def record(text, seconds=0):
    """A line of a runtime's log file, by a clock that is so far ahead."""
    time = datetime.datetime.now(datetime.UTC) + datetime.timedelta(seconds=seconds)
    return f"{time:%FT%T.%fZ} stdout F {text}\n"


@case("streams", "a follower that is two rotations behind skips no file", needs="our-cluster")
def _(t):
    t.start("a", "nodeName: n1", "echo one; exec pause")
    process, log = kubectl(t, "WebSocket", "logs", "--follow", "a"), log_directory(t) / "main/0.log"
    same(process.stdout.readline(), b"one\n")
    log.with_name("0.log.20200101-000002").write_text(record("two"))
    log.with_name("new").write_text(record("three"))
    log.with_name("0.log.20200101-000001").hardlink_to(log)
    log.with_name("new").rename(log)
    for line in b"two\n", b"three\n":
        same(process.stdout.readline(), line)


def query(t):
    done = subprocess.run(["fairlead", "logs", "-n", t.ns, "pod/a", "-o", "raw"], capture_output=True, text=True)
    return " ".join([str(done.returncode), *done.stderr.split(), *done.stdout.split()])


def start_printer(t):
    t.start("a", "nodeName: n1", "echo one; exec pause")
    eventually(lambda: same(query(t), "0 one"))


def reboot(t):
    # The machine's boot ID, which the next agent reads.
    pathlib.Path("/run/boot-id").write_text(f"{uuid.uuid4()}\n")
    restart(t, "nodeagent")


@case("streams", "a query warns of a power failure after the agent's stop", pace="serial", needs="our-cluster")
def _(t):
    start_printer(t)
    restart(t, "nodeagent")
    eventually(lambda: same(query(t), "0 one"))
    reboot(t)
    has(query(t), "^1 .*the node went down")


@case("streams", "a query does not warn of a shutdown by systemd", pace="serial", needs="our-cluster")
def _(t):
    start_printer(t)
    # A stand-in on the machine's PATH, of which the next agent sees nothing.
    systemctl = pathlib.Path("bin/systemctl")
    systemctl.write_text('#!/bin/sh\nrmdir /run/systemd/system\n[ "$1" = is-system-running ] && echo stopping\n')
    systemctl.chmod(0o755)
    t.cleanup.callback(systemctl.unlink)
    pathlib.Path("/run/systemd/system").mkdir(parents=True)
    t.cleanup.callback(subprocess.run, ["rmdir", "/run/systemd/system"], capture_output=True)
    reboot(t)
    same(query(t), "0 one")


@case("streams", "a step of the clock and a lost checkpoint repeat no line", pace="serial", needs="our-cluster")
def _(t):
    start_printer(t)
    log = log_directory(t) / "main/0.log"

    def write(text, seconds):
        with log.open("a") as file:
            file.write(record(text, seconds))

    def crash(pid):
        os.kill(pid, signal.SIGSTOP)
        stored = pathlib.Path("/var/lib").glob("**/checkpoint")
        (checkpoint,) = (each for each in stored if t.ns in each.with_name("metadata").read_text())
        checkpoint.write_text("")
        write("last", 0)
        os.kill(pid, signal.SIGKILL)

    for text, seconds in ("ahead", 3600), ("back", 0):
        write(text, seconds)
        eventually(lambda text=text: has(query(t), text))
        restart(t, "nodeagent")
    restart(t, "nodeagent", crash)
    eventually(lambda: has(query(t), "last"))
    same(sorted(query(t).split()), ["0", "ahead", "back", "last", "one"])
