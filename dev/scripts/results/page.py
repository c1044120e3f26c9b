"""Fills in the results of docs/reliability.md. The descriptions of the tests, and the rows that run apart, stay as they are."""

import os
import platform
import re
import sys
from collections import Counter
from pathlib import Path

from step import FAILED, INCONCLUSIVE, NOT_RUN, PASSED, UNFINISHED

PATH = Path("docs/reliability.md")
FAULTS = {"Kill": "killed", "Pause": "paused", "Partition": "partitioned", "Mute": "cannot send", "Deafen": "cannot receive"}


def replace(path, text):
    partial = path.with_suffix(".partial")
    with partial.open("w") as file:
        file.write(text)
        file.flush()
        os.fsync(file.fileno())
    partial.replace(path)


def substitute(text, kept, old, new):
    """Replaces what matches `old` after the one line start that matches `kept`."""
    text, count = re.subn(f"^({kept}){old}", lambda match: match[1] + new, text, flags=re.M)
    if count != 1:
        sys.exit(f"proof: {PATH} must have one line that matches {kept}, and has {count}")
    return text


def set_cells(text, name, *cells):
    """Sets the last cells of the table row with this name."""
    return substitute(text, rf"\| `{name}` \|.*\|", r"[^|\n]*\|" * len(cells) + "$", "".join(f" {cell} |" for cell in cells))


def result(row, outcomes):
    if all(it.status == NOT_RUN for it in outcomes):
        return "**not run**"
    parts = []
    for status in FAILED, INCONCLUSIVE, NOT_RUN:
        if labels := [it.label() for it in outcomes if it.status == status]:
            parts.append(f"**{status}**: {', '.join(labels)}")
    totals = Counter()
    for figures in (figures for it in outcomes if it.status == PASSED for figures in it.figures()):
        totals["count"] += 1
        for name, figure in figures.items():
            totals[name] += float(figure) if "." in figure else int(figure)
    if totals:
        summary = re.sub(r"^1 runs", "1 run", row.summary.format_map(totals))
        parts.append(f"The rest: {summary}" if parts else summary)
    # The store's checkers may leave a guarantee open in a run that passes.
    if partial := sum(bool(re.search(r"^pass .*\n +I-\d+ ", it.output, re.M)) for it in outcomes if it.status == PASSED):
        parts.append(f"In {partial} of the steps a guarantee could not be checked")
    if labels := [it.label() for it in outcomes if it.status == UNFINISHED]:
        parts.append(f"Unfinished: {', '.join(labels)}")
    return ". ".join(parts)


def beside_kubernetes(text, outcomes):
    def cell(outcome):
        if violated := re.findall(r"^ +violated ([\w-]+) \(", outcome.output, re.M):
            return "violates " + ", ".join(f"`{name}`" for name in violated)
        if "VIOLATED" in outcome.output:
            return "violates a guarantee of the store"
        return "passes" if outcome.status == PASSED else f"**{outcome.status}**"

    for upstream, ours in zip(outcomes[::2], outcomes[1::2]):
        text = set_cells(text, ours.step.name, cell(upstream), cell(ours))
    return text


def failover(text, outcomes):
    [outcome], lines = outcomes, ""
    version = "".join(re.findall(r"^etcd Version:( \S+)", outcome.output, re.M))
    for fault, words in FAULTS.items():
        for first, store, title in (f" {words} ", "etcd", f"etcd{version}"), (" ", "fairlead", "Fairlead"):
            gaps = re.search(rf"failover {store} +{fault} +gap median +(\S+) max +(\S+) .* max +(\S+)", outcome.output)
            cells = [re.sub(r"[\d.]+", r"\g<0> ", gap) for gap in gaps.groups()] if gaps else ["**not run**"] * 3
            lines += f"|{first}| {title} | {' | '.join(cells)} |\n"
    return substitute(text, r"\| leader \| store \|.*\n.*\n", r"(?:\|.*\n)+", lines)


def render(results, commit, seconds):
    text = PATH.read_text()
    for row, outcomes in results:
        text = set_cells(text, row.name, result(row, outcomes), commit[:8])
        if row.details:
            text = row.details(text, outcomes)
    cores, linux = len(os.sched_getaffinity(0)), re.match(r"\d+\.\d+", platform.release())[0]
    builds = "Simulations had the development build, and processes the release build unless a row names another."
    return substitute(text, "They ran on ", ".*", f"{cores} cores with Linux {linux}, in {seconds / 60:.0f} minutes. {builds}")
