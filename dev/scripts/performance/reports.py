"""Reads the JSON reports of `fairlead bench`. A side has a figure only if every one of its samples is valid and has that figure."""

import math
from collections import defaultdict
from dataclasses import dataclass, field
from statistics import median

SIDES = "Fairlead", "the other program"


@dataclass
class Figure:
    ours: float | None = None
    theirs: float | None = None
    # One of at_least, at_most, ours_at_least and ours_at_most, with the bound. The first two apply to the ratio.
    target: tuple[str, float] | None = None

    def ratio(self):
        return self.ours / self.theirs if self.ours is not None and self.theirs else None

    def target_is_on_ratio(self):
        return bool(self.target) and not self.target[0].startswith("ours")

    def misses_target(self):
        value = self.ratio() if self.target_is_on_ratio() else self.ours
        if not self.target or value is None:
            return False
        return value < self.target[1] if self.target[0].endswith("at_least") else value > self.target[1]


@dataclass
class Report:
    # By the names of the workload and of the figure.
    figures: dict = field(default_factory=dict)
    # By workload: why a figure is missing, and the errors of valid samples.
    notes: dict = field(default_factory=lambda: defaultdict(list))


def middle(values):
    return median(values) if values and all(value is not None and math.isfinite(value) for value in values) else None


def bound(target):
    """Converts {"at_most": 0.5}."""
    return next(iter(target.items())) if target else None


def store(data, report):
    # The report's own medians include invalid samples, and leave out the repetitions that failed.
    for measured in data["measured"]:
        name, sides = measured["workload"], []
        for side, outcomes in zip(SIDES, measured["outcomes"]):
            sides.append([])
            for outcome in outcomes:
                sample = outcome.get("measured")
                is_valid = sample is not None and sample["invalid"] is None
                sides[-1].append(sample["figures"] if is_valid else {})
                if not is_valid:
                    report.notes[name].append((f"{side} has no valid sample", sample["invalid"] if sample else outcome["not_measured"]))
                elif sample["errors"]:
                    report.notes[name].append((f"{side} had errors ({sample['errors']})", sample["first_error"]))
        for row in measured["rows"]:
            values = [middle([figures.get(row["figure"]) for figures in side]) for side in sides]
            report.figures[name, row["figure"]] = Figure(*values, target=bound(row["aim"] and row["aim"][0]))


def cluster(data, report):
    for measured in data["measured"]:
        name = measured["workload"]
        for side, samples in zip(SIDES, measured["samples"]):
            report.notes[name] += [(f"{side} has no valid sample", sample["invalid"]) for sample in samples if "invalid" in sample]
        for row in measured["rows"]:
            values = [middle([sample.get("valid", {}).get(row["figure"]) for sample in side]) for side in measured["samples"]]
            report.figures[name, row["figure"]] = Figure(*values, target=bound(row["target"] and row["target"][0]))


def failover(data, report):
    def of_rounds(rounds):
        """In milliseconds."""
        if not rounds:
            return {}
        routes = rounds[0].get("outage_seconds", {})
        return {route: 1e3 * max(it["outage_seconds"][route] for it in rounds) for route in routes} | {
            "gap": 1e3 * median(it["gap_seconds"] for it in rounds),
            "watch": 1e3 * median(it["watch_delay_seconds"] for it in rounds),
            "slowest": 1e3 * max(it["slowest_seconds"] for it in rounds),
            "failed": sum(sum(it["errors"].values()) for it in rounds),
        }

    for row in data["rows"]:
        runs = row["fairlead"], row["upstream"]
        report.notes[row["fault"]] += [(f"{side} has no valid run", run["error"]) for side, run in zip(SIDES, runs) if run["error"]]
        ours, theirs = (of_rounds([] if run["error"] else run["rounds"]) for run in runs)
        for figure in ours | theirs:
            report.figures[row["fault"], figure] = Figure(ours.get(figure), theirs.get(figure))


def net(data, report):
    for workload in data["workloads"]:
        name = workload["description"].split(":")[0].lower()
        for row in workload["rows"]:
            # Zero means that nothing was measured.
            report.figures[name, row["figure"]] = Figure(row["fairlead"] or None, row["baseline"] or None, bound(row["target"]))


def envelope(data, report):
    """Its workloads are `small`, which has upstream's figures too, and `full`."""

    def of_run(name, side, run):
        figures = dict(run["figures"])
        if not run["error"]:
            return figures
        report.notes[name].append((f"{side} did not finish its run", run["error"]))
        # A phase that ended before the time limit stays valid. Its p99 does not, because failed calls are counted only at the end.
        is_late = run["error"].startswith("timed out")
        return {figure: value for figure, value in figures.items() if is_late and not figure.startswith("p99")}

    small, upstream, full = data["runs"]
    ours, theirs = of_run("small", SIDES[0], small), of_run("small", SIDES[1], upstream)
    report.figures |= {("small", figure): Figure(ours.get(figure), theirs.get(figure)) for figure in ours | theirs}
    report.figures |= {("full", figure): Figure(value) for figure, value in of_run("full", SIDES[0], full).items()}


def read(kind, data):
    report = Report()
    {"store": store, "cluster": cluster, "failover": failover, "net": net, "envelope": envelope}[kind](data, report)
    return report
