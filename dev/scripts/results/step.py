"""The commands behind a row of results, and how their output is judged."""

import re
from dataclasses import dataclass
from typing import Callable

PASSED, FAILED, INCONCLUSIVE, NOT_RUN = "passed", "failed", "inconclusive", "not run"
# Further seeds that were begun and gave no result. The page names them, and the row can still pass.
UNFINISHED = "unfinished"
# What the suites, the simulations and Rust's tests print as soon as they find something.
VIOLATION = re.compile(r"\bVIOLATED\b|\bseed \d+ fails|(^|\.\.\. )FAILED$", re.M)
# The exit statuses of `fairlead chaos`.
STATUSES = {0: PASSED, 3: INCONCLUSIVE, 4: NOT_RUN}


@dataclass
class Step:
    name: str
    # For bash, with the variables below, and a directory of its own in $OUT.
    command: str
    # What a step that passes must have printed. The named groups are its figures.
    pattern: str
    # How many seeds a round takes. Without any, the step runs once.
    seeds: int = 0
    # It measures time, or uses every core.
    alone: bool = False
    # It tests another program, whose violations are its result.
    expects_violations: bool = False
    # It ends after a fixed time, usually before it has used all of its seeds.
    is_timed: bool = False

    def variables(self, number):
        first = (number - 1) * self.seeds + 1
        return {"SEED": str(first), "SEEDS": str(self.seeds), "SEED_RANGE": f"{first}..{first + self.seeds}"}

    def shows_violation(self, output):
        return not self.expects_violations and bool(VIOLATION.search(output))

    def judge(self, code, output):
        status = FAILED if self.shows_violation(output) else STATUSES.get(code, FAILED)
        if status != PASSED:
            return status
        # A test that lacks a program says so, and returns.
        if re.search(r"\bskipped: ", output):
            return NOT_RUN
        return PASSED if re.search(self.pattern, output, re.M) else FAILED


@dataclass
class Outcome:
    step: Step
    round: int
    status: str
    output: str

    def figures(self):
        return [match.groupdict() for match in re.finditer(self.step.pattern, self.output, re.M)]

    def label(self):
        last, seeds = self.round * self.step.seeds, self.step.seeds
        if self.step.is_timed:
            return f"`{self.step.name}` (seeds from {last - seeds + 1} on)"
        return f"`{self.step.name}`" + {0: "", 1: f" (seed {last})"}.get(seeds, f" (seeds {last - seeds + 1} to {last})")


@dataclass
class Row:
    name: str
    # A format for the steps that passed. It gets the sum of each figure, and the number of matches as `count`.
    summary: str
    steps: list[Step]
    # Takes the page and the outcomes, and returns the page with the row's own table filled in.
    details: Callable | None = None

    def key(self, step, number):
        return f"{self.name}/{step.name}/{number}"
