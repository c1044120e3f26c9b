"""Runs the rows of docs/reliability.md for a limited time, and writes their results into that page. dev/scripts/proof.sh starts it.

The first round runs every step. Later rounds repeat those that have passed with further seeds, while they fit. Each step is recorded
when it ends, so another start goes on with the rest. A recorded failure is never run again.
Usage: main.py DIRECTORY COMMIT
"""

import contextlib
import fcntl
import itertools
import json
import os
import re
import signal
import subprocess
import sys
import time
from pathlib import Path

import page
import rows
from step import FAILED, NOT_RUN, PASSED, UNFINISHED, Outcome

# Most steps wait more than they compute.
JOBS = len(os.sched_getaffinity(0)) + 1
SIGNALS = signal.SIGINT, signal.SIGTERM, signal.SIGHUP
SIGNALLED = [code for number in SIGNALS for code in (-number, 128 + number)]
# The time that a step has to clean up after SIGTERM.
STOP_SECONDS = 30
STEP_SECONDS_MAX = 45 * 60
# How much longer than in the last round a step is expected to take.
MARGIN = 1.25
# A step counts as hung after three times its expected duration, plus this.
HANG_SECONDS = 300


class Journal:
    """The steps that have ended, and the time used."""

    def __init__(self, directory):
        self.directory, self.path = directory, directory / "results.json"
        saved = json.loads(self.path.read_text()) if self.path.exists() else {"seconds": 0, "steps": {}}
        self.start = time.monotonic() - saved["seconds"]
        # What a step lacked may have been installed since.
        self.steps = {key: record for key, record in saved["steps"].items() if record["status"] != NOT_RUN}

    def seconds(self):
        return time.monotonic() - self.start

    def log(self, key):
        return self.directory / "steps" / key / "output.txt"

    def output(self, key):
        return self.log(key).read_text(errors="replace") if self.log(key).exists() else ""

    def record(self, key, status, seconds):
        self.steps[key] = {"status": status, "seconds": seconds}
        page.replace(self.path, json.dumps({"seconds": self.seconds(), "steps": self.steps}, indent=1))
        print(f"{self.seconds() / 60:5.1f} min  {status:12} {key}", flush=True)

    def outcomes(self, row):
        for step in row.steps:
            for number in itertools.count(1):
                key = row.key(step, number)
                status = self.steps.get(key, {}).get("status", NOT_RUN)
                if status != NOT_RUN:
                    yield Outcome(step, number, status, self.output(key))
                    continue
                if number == 1:
                    yield Outcome(step, number, NOT_RUN, "")
                elif self.log(key).exists():
                    yield Outcome(step, number, UNFINISHED, "")
                break


class Job:
    def __init__(self, key, step, number, log, expected, lock):
        self.key, self.step, self.start = key, step, time.monotonic()
        self.seconds_max = min(3 * expected + HANG_SECONDS, STEP_SECONDS_MAX) if expected else STEP_SECONDS_MAX
        log.parent.mkdir(parents=True, exist_ok=True)
        with log.open("w") as file:
            self.process = subprocess.Popen(
                ["bash", "-c", step.command],
                env=os.environ | step.variables(number) | {"OUT": str(log.parent)},
                stdin=subprocess.DEVNULL,
                stdout=file,
                stderr=file,
                start_new_session=True,
                # A step that outlives a killed run keeps the next one out.
                pass_fds=[lock.fileno()],
            )

    def seconds(self):
        return time.monotonic() - self.start

    def send(self, number):
        """Signals the job's processes, and returns whether there are any."""
        self.process.poll()
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.process.pid, number)
            return True
        return False


def stop(jobs):
    deadline = time.monotonic() + STOP_SECONDS
    alive = [job for job in jobs if job.send(signal.SIGTERM)]
    while (alive := [job for job in alive if job.send(0)]) and time.monotonic() < deadline:
        time.sleep(0.05)
    for job in alive:
        job.send(signal.SIGKILL)


class Runner:
    def __init__(self, journal, seconds, lock):
        self.journal, self.seconds, self.lock, self.running, self.is_interrupted = journal, seconds, lock, [], False
        for number in SIGNALS:
            if signal.getsignal(number) != signal.SIG_IGN:
                signal.signal(number, lambda *_: setattr(self, "is_interrupted", True))

    def seconds_left(self):
        return 0 if self.is_interrupted else self.seconds - STOP_SECONDS - self.journal.seconds()

    def wait_until(self, condition):
        while not condition() and self.seconds_left() > 0:
            time.sleep(0.05)
            for job in list(self.running):
                if job.process.poll() is not None:
                    # A shutdown signals the steps too.
                    if self.is_interrupted and job.process.returncode in SIGNALLED:
                        continue
                    status = job.step.judge(job.process.returncode, self.journal.output(job.key))
                elif job.seconds() > job.seconds_max:
                    print(f"{job.key} does not end")
                    status = FAILED
                else:
                    continue
                stop([job])
                self.running.remove(job)
                self.journal.record(job.key, status, job.seconds())

    def has_room(self, step):
        is_shared = not step.alone and not any(job.step.alone for job in self.running)
        return len(self.running) < (JOBS if is_shared else 1)

    def run_round(self, steps, number):
        """Returns the steps that may go into the next round."""
        records = self.journal.steps
        for row, step in steps:
            key = row.key(step, number)
            expected = MARGIN * records.get(row.key(step, number - 1), {}).get("seconds", 0)
            # A run that was killed has not recorded what its steps had found.
            if key not in records and step.shows_violation(self.journal.output(key)):
                self.journal.record(key, FAILED, 0)
            if key not in records:
                self.wait_until(lambda: self.has_room(step) or self.seconds_left() <= expected)
                if self.seconds_left() > expected:
                    self.running.append(Job(key, step, number, self.journal.log(key), expected, self.lock))
        self.wait_until(lambda: not self.running)
        return [(row, step) for row, step in steps if step.seeds and records.get(row.key(step, number), {}).get("status") == PASSED]

    def run(self, table):
        steps = sorted(((row, step) for row in table for step in row.steps), key=lambda pair: not pair[1].alone)
        try:
            for number in itertools.count(1):
                if not (steps := self.run_round(steps, number)):
                    break
        finally:
            stop(self.running)
            for job in self.running:
                # A stop must not hide a violation that a step has already found.
                status = FAILED if job.step.shows_violation(self.journal.output(job.key)) else NOT_RUN
                self.journal.record(job.key, status, job.seconds())


def main(directory, commit):
    minutes = os.environ.get("PROOF_MINUTES", "120")
    if not re.fullmatch(r"\d+(\.\d+)?", minutes):
        sys.exit(f"proof: PROOF_MINUTES is not a number: {minutes}")
    lock = (directory / "lock").open("w")
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        sys.exit(f"proof: another run, or a step of a killed one, is using {directory}")
    table, journal = rows.table(), Journal(directory)

    def results():
        return [(row, list(journal.outcomes(row))) for row in table]

    # A page that lacks a row fails now, and not after the run.
    page.render(results(), commit, 0)
    runner = Runner(journal, float(minutes) * 60, lock)
    runner.run(table)
    page.replace(page.PATH, page.render(results(), commit, journal.seconds()))
    unproven = [row.name for row, outcomes in results() if any(it.status not in (PASSED, UNFINISHED) for it in outcomes)]
    print(f"proof: wrote {page.PATH}; each step's output is in {directory / 'steps'}")
    if runner.is_interrupted:
        sys.exit("proof: stopped; the same command resumes")
    if unproven:
        sys.exit(f"proof: these rows did not pass: {', '.join(unproven)}")


if __name__ == "__main__":
    main(Path(sys.argv[1]), sys.argv[2])
