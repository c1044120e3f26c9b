"""Runs the benchmarks of docs/performance.md on one release build, and writes that page, its chart and the README's headlines.

Each step is recorded when it ends, so another start with the same binary goes on with the rest. `make performance` starts this script.
Exit status: 0 every figure was measured, 1 a figure is missing or the run could not start, 130 interrupted.
"""

import argparse
import contextlib
import fcntl
import hashlib
import json
import os
import platform
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass, field
from pathlib import Path

import page
import reports
import sections
import steps
from page import Failure

ROOT = Path(__file__).resolve().parents[3]
CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "fairlead"
# The files that a build depends on. The others may change, so that a run can be resumed after it has written its page.
CODE = "--", ".", ":!*.md", f":!{page.CHART}", ":!dev/scripts/performance"
TOOLS = "busybox", "containerd", "ctr", "dnsmasq", "dnsperf", "ip", "nft", "nginx", "nsenter", "runc", "strace", "unshare", "wrk"
KUBERNETES_PROGRAMS = "kube-apiserver", "kube-controller-manager", "kube-scheduler", "kube-proxy", "kubelet"
FREE_BYTES_MIN = 15 * 10**9
# The time that a step has to clean up after SIGTERM.
STOP_SECONDS = 45
# The statuses of `fairlead bench` for a wrong command line and for a missing program. Such a step has measured nothing.
NOT_STARTED = 2, 4
INTERRUPTED = 130


@dataclass
class Run:
    """What the page is made of. The dictionaries are by the name of the step."""

    steps: dict
    versions: dict
    reports: dict = field(default_factory=dict)
    # How the step ended, and how long it took, in words.
    endings: dict = field(default_factory=dict)
    times: dict = field(default_factory=dict)


def say(text):
    print(f"performance: {text}", flush=True)


def output(*command):
    try:
        done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=60, cwd=ROOT)
    except (OSError, subprocess.TimeoutExpired) as error:
        raise Failure(f"cannot run {command[0]}: {error}") from error
    if done.returncode:
        raise Failure(f"{' '.join(map(str, command))} failed: {done.stderr.strip()}")
    return done.stdout or done.stderr


def version(*command):
    found = re.search(r"\d+\.\d+(\.\d+)?", output(*command))
    if not found:
        raise Failure(f"{command[0]} reports no version")
    return found[0]


def machine():
    processor = re.search(r"^model name\s*: (.*)", Path("/proc/cpuinfo").read_text(), re.M)
    processor = re.sub(r"\((R|TM)\)", "", processor[1]) if processor else platform.machine()
    memory = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30
    linux = re.match(r"\d+\.\d+", platform.release())[0]
    return f"{len(os.sched_getaffinity(0))} cores ({' '.join(processor.split())}) with {memory:.0f} GiB of memory and Linux {linux}"


def check_machine(options):
    """Fails before the build if a step could not run. Returns the other programs' names with their versions."""
    if os.geteuid():
        raise Failure("the benchmarks of nodes and of the network need root")
    if missing := [name for name in TOOLS if not shutil.which(name)]:
        raise Failure(f"{', '.join(missing)} not found: run dev/scripts/setup.sh performance")
    if not options.quick and shutil.disk_usage(tempfile.gettempdir()).free < FREE_BYTES_MIN:
        raise Failure(f"{tempfile.gettempdir()} has less than {FREE_BYTES_MIN // 10**9} GB free; TMPDIR names another directory")
    etcd = version(options.etcd, "--version")
    if not options.quick and not etcd.startswith("3.5."):
        raise Failure(f"{options.etcd} is etcd {etcd}, but the targets are set against 3.5: name one with ETCD=PATH (see docs/benchmarks.md)")
    kubernetes = {version(options.kubernetes / name, "--version") for name in KUBERNETES_PROGRAMS}
    versions = {"etcd": f"etcd {etcd}", "kubernetes": f"Kubernetes {' and '.join(sorted(kubernetes))}"}
    return versions | {name: f"{name} {version(name, '-v')}" for name in ("containerd", "dnsmasq", "nginx")}


def commit_of(binary):
    """Only the optimized builds of `make` have one."""
    return json.loads(output(binary, "version", "-o", "json")).get("commit")


def directory_of(binary):
    with binary.open("rb") as file:
        return CACHE / "performance" / hashlib.file_digest(file, "sha256").hexdigest()[:12]


def build():
    """Runs `make build`, unless an earlier start has measured its binary and the code is the same."""
    binary = ROOT / "bin/fairlead"
    if binary.exists() and directory_of(binary).exists():
        with contextlib.suppress(Failure):
            output("git", "diff", "--quiet", commit_of(binary) or "none", *CODE)
            return binary
    if output("git", "status", "--porcelain"):
        raise Failure("the tree has uncommitted changes; commit them first, because figures are labelled with their commit")
    if subprocess.run(["make", "--no-print-directory", "build"], cwd=ROOT).returncode:
        raise Failure("make build failed")
    return binary


class Runner:
    """Runs steps one at a time. Each leaves NAME.txt with its output, NAME.json with its report, and last NAME.record."""

    def __init__(self, options, directory, conditions):
        self.options, self.directory, self.conditions, self.is_interrupted = options, directory, conditions, False
        self.lock = (directory / "lock").open("w")
        try:
            fcntl.flock(self.lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise Failure(f"another run, or a step of a killed one, is using {directory}") from None

    def path(self, step, suffix):
        return self.directory / f"{step.name}.{suffix}"

    def identity(self, step):
        return [self.conditions, " ".join(step.arguments)]

    def record(self, step):
        """None unless the step has ended with these programs, on this machine and at this size."""
        path = self.path(step, "record")
        record = json.loads(path.read_text()) if path.exists() else None
        return record if record and record["identity"] == self.identity(step) else None

    def command(self, step, seconds):
        places = {steps.ETCD: str(self.options.etcd), steps.KUBERNETES: str(self.options.kubernetes)}
        arguments = [re.sub("|".join(places), lambda found: places[found[0]], word) for word in step.arguments]
        if step.name == "envelope":
            # Only a run that ends by itself writes its report.
            arguments += ["--timeout", str(max(int(seconds / 60 - 0.5), 1))]
        return [self.directory / "fairlead", "bench", *arguments, "--json", self.path(step, "new")]

    def execute(self, step, seconds):
        """Returns the exit status, or None if the step had to be stopped."""
        # Members would take these as flags.
        variables = {name: value for name, value in os.environ.items() if not name.startswith(("ETCD_", "FAIRLEAD_", "RUST_LOG"))}
        deadline = time.monotonic() + seconds
        with self.path(step, "txt").open("w") as log:
            process = subprocess.Popen(
                self.command(step, seconds),
                env=variables | {"FAIRLEAD_BIN": str(self.directory / "fairlead")},
                cwd=self.directory,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
                pass_fds=[self.lock.fileno()],
            )
        while not self.is_interrupted and time.monotonic() < deadline:
            with contextlib.suppress(subprocess.TimeoutExpired):
                return process.wait(0.5)
        process.terminate()
        try:
            process.wait(STOP_SECONDS)
        except subprocess.TimeoutExpired:
            os.killpg(process.pid, signal.SIGKILL)
            process.wait()
        return None

    def measure(self, step, seconds):
        earlier, begun = self.record(step), time.monotonic()
        self.path(step, "new").unlink(missing_ok=True)
        # Otherwise this step would pay for the writes of the one before it.
        if not self.options.quick:
            os.sync()
        status = self.execute(step, seconds)
        took = time.monotonic() - begun
        ending = "was stopped at its time limit" if status is None else f"exited with status {status}"
        if self.is_interrupted:
            return
        say(f"{step.name} {ending} after {took / 60:.1f} min; its budget is {step.minutes:g}")
        if status in NOT_STARTED:
            return say(self.path(step, "txt").read_text(errors="replace").strip())
        for suffix in "record", "json":
            self.path(step, suffix).unlink(missing_ok=True)
        with contextlib.suppress(FileNotFoundError):
            page.write(self.path(step, "json"), self.path(step, "new").read_text())
        record = {"identity": self.identity(step), "ending": ending, "seconds": took, "attempts": earlier["attempts"] + 1 if earlier else 1}
        page.write(self.path(step, "record"), json.dumps(record))

    def seconds_used(self, plan):
        return sum(record["seconds"] for step in plan if (record := self.record(step)))

    def run(self, plan):
        for number in signal.SIGINT, signal.SIGTERM, signal.SIGHUP:
            if signal.getsignal(number) != signal.SIG_IGN:
                signal.signal(number, lambda *_: setattr(self, "is_interrupted", True))
        for step in plan:
            if self.is_interrupted or self.record(step) and step.name not in self.options.again:
                continue
            left = self.options.minutes * 60 - STOP_SECONDS - self.seconds_used(other for other in plan if other != step)
            if left < 60:
                say(f"no time is left for {step.name}; --minutes raises the limit")
            else:
                say(f"running {step.name}, with {left / 60:.0f} min left")
                self.measure(step, min(left, step.seconds_max()))

    def collect(self, run):
        for step in run.steps.values():
            if record := self.record(step):
                attempts = f", attempt {record['attempts']}" if record["attempts"] > 1 else ""
                run.endings[step.name], run.times[step.name] = record["ending"], f"{record['seconds'] / 60:.1f} min{attempts}"
                # A step that was killed can leave no report, or a part of one.
                with contextlib.suppress(FileNotFoundError, json.JSONDecodeError):
                    run.reports[step.name] = reports.read(step.kind(), json.loads(self.path(step, "json").read_text()))


def write(destination, regions):
    for name, text in page.files(ROOT, regions).items():
        page.write(destination / name, text)
    say(f"wrote {page.PAGE}, {page.CHART} and {page.README} in {destination}")


def measure(options):
    run = Run(steps.plan(bool(options.quick)), check_machine(options))
    # A page that lacks a region fails now, and not after the run.
    page.files(ROOT, sections.render(run)[0] | {"run": ""})
    binary = Path(os.environ["FAIRLEAD_BIN"]).resolve() if os.environ.get("FAIRLEAD_BIN") else None
    if options.quick and not binary:
        raise Failure("--quick needs a binary in FAIRLEAD_BIN")
    binary = binary or build()
    commit = commit_of(binary)
    if not options.quick and not re.fullmatch("[0-9a-f]+", commit or ""):
        raise Failure(f"{binary} is not a release build of a commit without changes: its commit is {commit or 'unknown'}")
    directory = directory_of(binary)
    directory = options.quick / directory.name if options.quick else directory
    directory.mkdir(parents=True, exist_ok=True)
    runner = Runner(options, directory, {"machine": machine()} | run.versions)
    # Later builds leave the copy alone.
    if not (directory / "fairlead").exists():
        Path(shutil.copy(binary, directory / "fairlead.partial")).replace(directory / "fairlead")
    say(f"each step's output and report are in {directory}")
    runner.run(list(run.steps.values()))
    if runner.is_interrupted:
        say("stopped without writing the page; the same command resumes")
        return INTERRUPTED
    runner.collect(run)
    for step in run.steps.values():
        print(f"  {step.name:15} budget {step.minutes:4g} min, took {run.times.get(step.name, 'nothing: it did not run')}")
    regions, incomplete = sections.render(run)
    what = "A quick run, whose figures mean nothing," if options.quick else f"One run of `make performance` on commit {commit[:8]}"
    regions["run"] = f"{what} measured these figures in {runner.seconds_used(run.steps.values()) / 60:.0f} minutes, on {machine()}.\n"
    write(options.quick or ROOT, regions)
    if incomplete:
        raise Failure(f"figures are missing in these sections, which give the reasons: {', '.join(incomplete)}; --again STEP repeats a step")
    return 0


def parse(arguments):
    def program(name):
        return Path(shutil.which(name) or name).absolute()

    kubernetes = os.environ.get("FAIRLEAD_KUBERNETES_BIN") or str(CACHE / "kubernetes/bin")
    parser = argparse.ArgumentParser(prog="make performance ARGS=", description=__doc__)
    parser.add_argument("--etcd", type=program, default="etcd", metavar="PATH", help="etcd 3.5; default: the one on PATH")
    parser.add_argument("--kubernetes", type=lambda text: Path(text).absolute(), default=kubernetes, metavar="DIR", help="Kubernetes' programs")
    parser.add_argument("--minutes", type=float, default=steps.MINUTES, help="the time limit of all steps together, over all starts")
    parser.add_argument("--again", action="append", default=[], choices=steps.plan(), metavar="STEP", help="repeat a step that has ended")
    parser.add_argument("--quick", type=lambda text: Path(text).absolute(), metavar="DIR", help="try the steps at tiny sizes, and write only below DIR")
    parser.add_argument("--list", action="store_true", help="print the steps with their budgets and commands")
    parser.add_argument("--derive", action="store_true", help="measure nothing, and write the chart and the headlines from the page as it is")
    return parser.parse_args(arguments)


def main(arguments):
    options = parse(arguments)
    os.environ["PATH"] += ":/usr/sbin:/sbin"
    try:
        if options.list:
            for step in steps.plan(bool(options.quick)).values():
                print(f"{step.name:15}{step.minutes:4g} min  fairlead bench {' '.join(step.arguments)}")
        elif options.derive:
            write(ROOT, {})
        else:
            return measure(options)
    except Failure as failure:
        print(f"performance: {failure}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
