#!/usr/bin/env python3
"""Builds the workspace's tests and runs them side by side. docs/develop/testing.md describes the schedule and the report.

It builds only the binaries that the selection needs, and starts each as soon as it is built. No test is run twice.
A build error, a crash, a timeout and an empty selection all fail the run.
"""

import argparse
import contextlib
import json
import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path

from runner import costs, meter, parts, selection
from runner.passes import Passes

CORES = len(os.sched_getaffinity(0))
# Beyond one job per core, another starts only while less than this share of the CPU is used at normal priority.
BUSY_MAX = 0.65
SAMPLE_SECONDS = 0.5
POLL_SECONDS = 0.05
STOP_SECONDS = 5
LOW_PRIORITY = 12
REPEATED_LINES, REPEATED_WIDTH = 40, 600
REPORTED_JOBS = 15

# The patterns below match a job's name: `DIRECTORY:TARGET`, followed by the test's name if the job is a single test.
# Binaries whose tests each start or simulate their own servers. Each of these tests gets a process.
SPLIT = r"^(cli:integration|store/cli:(process|cluster)|chaos-tests(/plane/sim)?:simulation)$"
# Whole Kubernetes clusters. Their load comes in bursts that BUSY_MAX does not foresee, so at most one runs per core.
CLUSTERS = r"^cli:integration (swap|upstream|differential|kubectl|dashboard|dev::network|chaos_kubeconfig)::"
# They read Rust sources, such as examples, so any change of those ends their pass.
READS_RUST = r"^(tidy:|cli:integration$)"
# Long jobs start first, so that none is left to run alone at the end. This stands in for a job without a recorded cost.
UNKNOWN_COST = costs.Cost(cpu=0, wall=30)


class Job:
    """A command with its output in a log file. It passes if it exits with 0."""

    def __init__(self, name, command, directory=".", niceness=0):
        self.name, self.command, self.directory, self.niceness = name, command, directory, niceness
        self.process = self.log = self.started = self.error = None
        self.wall = self.cpu = 0.0
        self.meter = meter.Meter()

    def start(self, logs):
        self.log = logs / (re.sub(r"\W+", "-", self.name)[:200] + ".log")
        self.started = time.monotonic()
        with self.log.open("wb") as log:
            self.spawn(log, log)

    def spawn(self, stdout, stderr):
        def prepare():
            # Not a new session: with Linux's autogroups, niceness only counts within one.
            os.setpgid(0, 0)
            os.nice(self.niceness)

        streams = {"stdin": subprocess.DEVNULL, "stdout": stdout, "stderr": stderr}
        self.process = self.meter.start(lambda: subprocess.Popen(self.command, cwd=self.directory, preexec_fn=prepare, **streams))

    def has_exited(self):
        if self.process.returncode is not None:
            return True
        self.wall = time.monotonic() - self.started
        pid, status, usage = os.wait4(self.process.pid, os.WNOHANG)
        if pid:
            code = self.process.returncode = os.waitstatus_to_exitcode(status)
            self.cpu = self.meter.stop() or usage.ru_utime + usage.ru_stime
            if code and not self.error:
                self.error = f"exit status {code}" if code > 0 else f"killed by signal {-code}"
        return bool(pid)

    def send(self, number):
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.process.pid, number)

    def output(self):
        return self.log.read_text(errors="replace")

    def finish(self):
        print(self.output(), end="")

    def failure(self):
        return tail(self.output())


class Build(Job):
    """Builds test binaries. Cargo's progress and errors go to the terminal, and its JSON messages to the log."""

    def __init__(self, name, arguments, niceness=0):
        command = ["cargo", "test", "--no-run", "--message-format=json-render-diagnostics", *arguments]
        super().__init__(name, command, niceness=niceness)
        self.bytes_read = 0

    def spawn(self, stdout, stderr):
        super().spawn(stdout, None)

    def new_executables(self):
        with self.log.open("rb") as log:
            log.seek(self.bytes_read)
            lines = [line for line in log if line.endswith(b"\n")]
        self.bytes_read += sum(map(len, lines))
        messages = [json.loads(line) for line in lines if line.startswith(b"{")]
        return [message for message in messages if message.get("executable")]

    def finish(self):
        pass

    def failure(self):
        return "cargo's errors are above"


class Tests(Job):
    """A command that prints libtest's output, with `--show-output`."""

    key = None
    is_late = False
    passed = failed = 0
    skipped = failures = ()

    def finish(self):
        output = self.output()
        # A test that runs its binary again may print that run's summary, so only rustdoc's summaries add up.
        results = re.findall(r"^test result: \w+\. (\d+) passed; (\d+) failed;", output, re.M)
        for passed, failed in results if self.name == "doc" else results[-1:]:
            self.passed += int(passed)
            self.failed += int(failed)
        if not results:
            self.error = self.error or "exited without a test result"
        if "--exact" in self.command and " " in self.name and "running 1 test" not in output:
            self.error = self.error or "the listed test did not run"
        if "--nocapture" in self.command:
            print(output)
        failed_names = re.findall(r"^test (.*?)(?: - should panic)? \.\.\. FAILED$", output, re.M)
        sections = r"^---- ([^\n]*) stdout ----\n(.*?)(?=^---- [^\n]* stdout ----$|^(?:successes|failures):$|\Z)"
        printed = dict(re.findall(sections, output, re.M | re.S))
        self.failures = [(name, printed.pop(name, output)) for name in failed_names]
        # libtest counts a test that returns early as passed.
        reasons = {name: re.search(r"^(?:[a-z]+: )?skipped: (.*)", text, re.M) for name, text in printed.items()}
        self.skipped = [f"skipped {name}: {reason[1]}" for name, reason in reasons.items() if reason]
        self.passed -= len(self.skipped)
        if self.error:
            self.failed = max(self.failed, 1)
            print("\n".join(f"---- {name} ----\n{text}" for name, text in self.failures) or tail(output))

    def failure(self):
        messages = [(name, re.split(r"(?m)^[Ss]tack backtrace:$", text)[0]) for name, text in self.failures]
        return "\n".join(f"{tail(text)}\ntest {name} ... FAILED" for name, text in messages) or super().failure()


class Load:
    """The share of the machine's CPU that is used at normal priority, averaged over about two seconds."""

    def __init__(self):
        self.sampled, self.ticks, self.busy = time.monotonic(), self.read(), 1.0

    @staticmethod
    def read():
        with open("/proc/stat") as stat:
            ticks = [int(field) for field in stat.readline().split()[1:9]]
        _user, nice, _system, idle, *_ = ticks
        return sum(ticks) - nice - idle, sum(ticks)

    def admits_job(self):
        """True at most once per sample, so that a new job's load can show before the next one starts."""
        if time.monotonic() - self.sampled < SAMPLE_SECONDS:
            return False
        before, self.ticks, self.sampled = self.ticks, self.read(), time.monotonic()
        busy, total = (now - then for now, then in zip(self.ticks, before))
        self.busy += (busy / max(total, 1) - self.busy) / 4
        return self.busy < BUSY_MAX


class Run:
    """Runs the steps that need cargo's lock one after another, and the tests beside them."""

    def __init__(self, options):
        self.metadata = metadata = json.loads(subprocess.check_output(["cargo", "metadata", "--no-deps", "--format-version=1"]))
        self.options, self.root, self.started = options, metadata["workspace_root"], time.monotonic()
        self.logs = new_log_directory(Path(metadata["target_directory"], "test-logs"))
        self.name = options.part or costs.QUICK
        self.passes, self.passed_before = Passes(Path(metadata["target_directory"], "test-passes", self.name), self.root), 0
        self.parts, self.costs = parts.Parts(Path(self.root)), costs.Costs(Path(self.root, costs.FILE))
        self.part = self.parts.by_name.get(options.part)
        if options.part and not self.part:
            raise selection.NoMatch(f"there is no part {options.part}; the parts are: {' '.join(self.parts.by_name)}")
        unknown = self.parts.binaries() - {target.name for target in selection.all_targets(metadata)}
        self.mistakes = [f"{parts.FILE}: there is no binary {name}" for name in sorted(unknown)]
        targets = selection.select(metadata, options.package, options.only, options.filter)
        if self.part:
            targets = [target for target in targets if target.name in map(parts.binary_of, self.part.patterns())]
        self.unbuilt = {target.name for target in targets if target.kind != "doc"}
        self.left_out, self.held = [], []
        # The path of each package's programs, once they are built.
        self.programs = {
            package["manifest_path"]: {target["name"]: None for target in package["targets"] if target["kind"] == ["bin"]}
            for package in metadata["packages"]
        }
        self.step, self.steps = None, list(self.plan(targets))
        self.waiting, self.running, self.finished = [], [], []
        self.load = Load()

    def plan(self, targets):
        def build(name, kinds, niceness):
            selected = [target for target in targets if target.kind in kinds]
            return [Build(name, [*self.options.cargo, *selection.cargo_arguments(selected)], niceness)] if selected else []

        # Most integration tests wait more than they compute, so a run is shortest if the unit tests compile beside them.
        units = build("build unit tests", ("lib", "bin"), LOW_PRIORITY if self.options.units_last else 0)
        integration = build("build programs and integration tests", ("test",), 0 if self.options.units_last else LOW_PRIORITY)
        yield from integration + units if self.options.units_last else units + integration
        if libraries := [target for target in targets if target.kind == "doc"]:
            cargo = [*self.options.cargo, *selection.cargo_arguments(libraries)]
            job = Tests("doc", ["cargo", "test", "--no-fail-fast", *cargo, "--", "--show-output", *self.options.filter])
            job.niceness, job.key = LOW_PRIORITY, self.passes.key(job.command, [shutil.which("rustc")], True)
            yield from self.unless_passed(job)
        if self.options.lint:
            yield Job("lint", ["dev/scripts/lint.sh", "--workspace", *self.options.cargo], self.root, LOW_PRIORITY)
            yield Job("lint of scripts", ["dev/scripts/lint_scripts.py"], self.root, LOW_PRIORITY)
            yield Job("features", ["dev/scripts/features.py"], self.root, LOW_PRIORITY)

    def unless_passed(self, job):
        count = self.passes.count(job.name, job.key) if self.options.resume else None
        self.passed_before += count or 0
        return [job] if count is None else []

    def take(self, executables):
        """Takes what cargo has built. Integration tests wait until their package's programs are up to date."""
        for binary in executables:
            if binary["profile"]["test"]:
                self.held.append(binary)
            else:
                self.programs[binary["manifest_path"]][binary["target"]["name"]] = binary["executable"]
        held, self.held = self.held, []
        for binary in held:
            programs = list(self.programs[binary["manifest_path"]].values()) if binary["target"]["kind"] == ["test"] else []
            if all(programs):
                self.add(binary, programs)
            else:
                self.held.append(binary)

    def add(self, binary, programs):
        name, program = selection.binary_name(self.root, binary["manifest_path"], binary["target"]), binary["executable"]
        if name not in self.unbuilt:
            return
        self.unbuilt.remove(name)
        directory = Path(binary["manifest_path"]).parent
        jobs = self.jobs_of(name, program, directory)
        is_unit = binary["target"]["kind"] != ["test"]
        for job_name, arguments in jobs.items():
            job = Tests(job_name, [program, "--show-output", *arguments], directory)
            job.key = self.passes.key(job.command, [program, *programs], bool(re.search(READS_RUST, name)))
            job.is_late = is_unit == self.options.units_last
            self.waiting += self.unless_passed(job)
        recorded = self.costs.of(self.name)
        self.waiting.sort(key=lambda job: (job.is_late, -recorded.get(job.name, UNKNOWN_COST).wall))

    def jobs_of(self, binary, program, directory):
        """The names of a binary's jobs, each with its arguments."""
        is_split, words = self.part or re.search(SPLIT, binary), self.options.filter
        if not is_split and binary not in self.parts.binaries():
            return {binary: words}
        listed = subprocess.check_output([program, "--list", *words], cwd=directory, text=True)
        tests = re.findall(r"^(.*): test$", listed, re.M)
        if not words:
            self.mistakes += self.parts.mistakes(binary, tests)
        if self.part:
            tests = parts.matching(self.part.patterns(), binary, tests)
        moved = parts.matching(self.parts.moved, binary, tests) if self.options.is_quick else []
        self.left_out += moved
        if not is_split:
            return {binary: ["--exact", *(f"--skip={test}" for test in moved)] if moved else words}
        flags = [word for word in words if word in ("--nocapture", "--ignored", "--include-ignored")]
        return {f"{binary} {test}": [*flags, "--exact", test] for test in tests if test not in moved}

    def advance_steps(self):
        if not self.step and self.steps:
            self.step = self.steps.pop(0)
            self.start(self.step)
        if not self.step:
            return
        has_exited, is_build = self.step.has_exited(), isinstance(self.step, Build)
        if is_build:
            self.take(self.step.new_executables())
        if has_exited:
            if is_build and self.step.error:
                self.steps.clear()
            self.finish(self.step)
            self.step = None

    def advance_tests(self):
        for job in list(self.running):
            if not job.has_exited() and job.wall > self.options.timeout:
                job.error = f"timed out after {self.options.timeout:.0f} s"
                stop([job])
            if job.has_exited():
                self.running.remove(job)
                self.finish(job)
        has_capacity = self.load.admits_job() or len(self.running) < CORES
        if not has_capacity or len(self.running) >= self.options.jobs:
            return
        clusters = sum(bool(re.search(CLUSTERS, job.name)) for job in self.running)
        job = next((job for job in self.waiting if clusters < CORES or not re.search(CLUSTERS, job.name)), None)
        if job:
            self.waiting.remove(job)
            self.start(job)
            self.running.append(job)

    def start(self, job):
        self.passes.forget(job.name)
        job.start(self.logs)

    def remaining(self):
        jobs = len(self.waiting) + len(self.running) + sum(not isinstance(step, Build) for step in self.steps)
        return f"{jobs} left" + (f", {len(self.unbuilt)} to build" if self.unbuilt else "")

    def finish(self, job):
        job.finish()
        self.finished.append(job)
        if isinstance(job, Tests) and not job.error and not job.skipped:
            self.passes.record(job.name, job.key, job.passed)
        verdict = "FAILED" if job.error else "ok"
        if isinstance(job, Tests) and not job.error and not job.passed:
            if not job.skipped:
                return
            verdict = "skipped"
        progress = f"{time.monotonic() - self.started:4.0f} s; {self.remaining()}"
        print(f"[{progress}] {verdict} {job.name} ({job.wall:.1f} s, CPU {job.cpu:.1f} s)")

    def execute(self):
        """Returns the number of the signal that interrupted the run, if one did."""
        signals = []
        for number in signal.SIGINT, signal.SIGTERM, signal.SIGHUP:
            signal.signal(number, lambda number, _frame: signals.append(number))
        try:
            while not signals and (self.step or self.steps or self.waiting or self.running):
                self.advance_steps()
                self.advance_tests()
                time.sleep(POLL_SECONDS)
        finally:
            stop([job for job in [self.step, *self.running] if job and job.process])
        return signals[0] if signals else None

    def report(self):
        """Prints the times, the failures and the totals, and returns whether the run passed."""
        tests = [job for job in self.finished if isinstance(job, Tests)]
        steps = [(job.name, [job]) for job in self.finished if job not in tests]
        binaries = {}
        for job in tests:
            binaries.setdefault(job.name.split()[0], []).append(job)
        print_times(f"steps, overlapping in {time.monotonic() - self.started:.0f} s", [*steps, ("tests, summed", tests)])
        print_times("binaries by CPU", sorted(binaries.items(), key=lambda row: -sum(job.cpu for job in row[1])))
        print_times("longest jobs", [(job.name, [job]) for job in sorted(tests, key=lambda job: -job.wall)])
        print(f"\nlogs: {self.logs}")
        self.report_costs(tests)
        if self.options.is_quick:
            print(f"`make test-all` runs further seeds and {len(self.left_out)} more tests")
            print_parts_called_for(self.parts, self.options.since)
        # Failures come last, where a truncated log still has them.
        errors = [job for job in self.finished if job.error]
        for job in errors:
            print(f"\n---- {job.name} ----\n{job.failure()}")
        for job in errors:
            print(f"FAILED {job.name}: {job.error}")
        for mistake in self.mistakes:
            print(f"FAILED {mistake}")
        if self.unbuilt:
            print("FAILED: not built:", *sorted(self.unbuilt))
        skipped = sorted(line for job in tests for line in job.skipped)
        passed, failed = self.passed_before + sum(job.passed for job in tests), sum(job.failed for job in tests)
        is_empty = not (passed or skipped or errors)
        if is_empty:
            print("FAILED: no test matches the selection")
        if self.options.resume:
            print(f"{self.passed_before} of the tests had passed on the same binaries before, and did not run again")
        print(*skipped, f"tests: {passed} passed, {failed} failed, {len(skipped)} skipped", sep="\n")
        return not (errors or is_empty or self.unbuilt or self.mistakes)

    def report_costs(self, tests):
        """Compares a whole `make test` with its budget, and records the costs if that was requested."""
        options = self.options
        is_whole = not (options.only or options.package or options.filter or self.passed_before or self.unbuilt)
        measured = {job.name: costs.Cost(job.cpu, job.wall) for job in tests}
        costs.Costs(self.logs / "costs.tsv").record(self.name, measured, True)
        if not meter.is_available():
            print("the CPU times lack daemons and processes in PID namespaces: this user may not call perf_event_open")
        if is_whole and options.is_quick and self.parts.budget_cpu_seconds:
            print(*self.costs.compare_with_budget(measured, self.parts.budget_cpu_seconds), sep="\n")
        if options.record:
            # What failed or skipped a test has not shown its cost.
            complete = {job.name: measured[job.name] for job in tests if not (job.error or job.skipped)}
            earlier = {name: cost for name, cost in self.costs.of(self.name).items() if name in measured}
            self.costs.record(self.name, earlier | complete, is_whole)
            print(f"recorded {len(complete)} jobs in {costs.FILE}")


def print_parts_called_for(all_parts, since):
    changed = parts.changed_files(all_parts.root, since)
    if changed is None:
        print(f"cannot tell which parts of it the changes call for: git does not know {since or 'this tree'}")
    elif called := all_parts.called_for(changed):
        print(*(f"  {path} calls for the part {name}" for name, path in called.items()), sep="\n")
        print(f"to run them: make test-all PARTS='{' '.join(called)}'")
    else:
        print(f"the {len(changed)} changed files call for no part of it")


def list_parts(since):
    root = Path(subprocess.check_output(["cargo", "locate-project", "--workspace", "--message-format=plain"], text=True)).parent
    all_parts, recorded = parts.Parts(root), costs.Costs(root / costs.FILE)
    for name, part in all_parts.by_name.items():
        print(f"{name:14} {sum(cost.cpu for cost in recorded.of(name).values()) / 60:3.0f} CPU-minutes  {part.about}")
    print_parts_called_for(all_parts, since)


def new_log_directory(parent):
    """Creates this run's directory, and removes those of runs that have ended."""
    for old in parent.glob("*"):
        if not Path("/proc", old.name).exists():
            shutil.rmtree(old, ignore_errors=True)
    directory = parent / str(os.getpid())
    directory.mkdir(parents=True, exist_ok=True)
    return directory


def stop(jobs):
    """Terminates the jobs' process groups, and kills what is left of them after a grace period."""
    for job in jobs:
        job.send(signal.SIGTERM)
    deadline = time.monotonic() + STOP_SECONDS
    while time.monotonic() < deadline and not all(job.has_exited() for job in jobs):
        time.sleep(POLL_SECONDS)
    for job in jobs:
        job.send(signal.SIGKILL)


def tail(text):
    return "\n".join(line[:REPEATED_WIDTH] for line in text.strip().splitlines()[-REPEATED_LINES:])


def print_times(title, rows):
    print(f"\n wall s   CPU s  {title}")
    for name, jobs in rows[:REPORTED_JOBS]:
        print(f"{sum(job.wall for job in jobs):7.0f} {sum(job.cpu for job in jobs):7.0f}  {name}")


def set_environment(options):
    if options.is_quick:
        os.environ["FAIRLEAD_QUICK"] = "1"
    elif options.part:
        os.environ.pop("FAIRLEAD_QUICK", None)
    # Incremental state pays only where a few tests are built again and again.
    if not (options.only or options.filter or options.part):
        os.environ["FAIRLEAD_BUILD_ONCE"] = "1"
    # It would replace the wrapper of .cargo/config.toml, which calls it instead.
    if wrapper := os.environ.pop("RUSTC_WRAPPER", None):
        os.environ["FAIRLEAD_RUSTC_WRAPPER"] = wrapper


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--cargo", type=shlex.split, default=[], help="further flags for cargo")
    parser.add_argument("--package", action="append", default=[], metavar="NAME", help="only this package and those that it links")
    parser.add_argument("--only", action="append", default=[], metavar="REGEX", help="binaries to run, such as store:lib, tidy:.* or doc")
    parser.add_argument("--jobs", type=int, default=2 * CORES, help="the most test processes at once (%(default)s)")
    parser.add_argument("--timeout", type=float, default="inf", metavar="SECONDS", help="the time limit of a test process")
    parser.add_argument("--all", action="store_true", help="also the tests and seeds of all parts; a filter implies it")
    parser.add_argument("--part", metavar="NAME", help=f"only this part of {parts.FILE}")
    parser.add_argument("--list-parts", action="store_true", help="list the parts, and those that the changed files call for")
    parser.add_argument("--since", metavar="COMMIT", help="what counts as unchanged (the branch's upstream, or else HEAD)")
    parser.add_argument("--record", action="store_true", help=f"write what each job has cost into {costs.FILE}")
    parser.add_argument("--lint", action="store_true", help="run the lints and dev/scripts/features.py beside the last tests")
    parser.add_argument("--resume", action="store_true", help="leave out what has passed on the same binaries")
    parser.add_argument("--units-last", action="store_true", help="build the unit tests beside the others, which shortens a full run")
    parser.add_argument("filter", nargs="*", help="libtest's filters, after --")
    options = parser.parse_args()
    if options.jobs < 1:
        parser.error("--jobs must be at least 1")
    if options.list_parts:
        return list_parts(options.since)
    if options.record and (options.all or options.filter or not meter.is_available()):
        parser.error("--record takes neither --all nor a filter, and needs perf_event_open, which Debian allows only to root")
    options.is_quick = not (options.all or options.filter or options.part)
    set_environment(options)
    sys.stdout.reconfigure(line_buffering=True)
    try:
        run = Run(options)
    except selection.NoMatch as error:
        sys.exit(f"tests: {error}")
    interrupted = run.execute()
    if interrupted:
        print(f"tests: interrupted with {run.remaining()}", *(f"  was running: {job.name}" for job in run.running), sep="\n")
        print("To go on from here, repeat the command with --resume in ARGS.")
        return 128 + interrupted
    return 0 if run.report() else 1


if __name__ == "__main__":
    sys.exit(main())
