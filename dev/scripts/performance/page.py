"""Fills the marked regions of docs/performance.md, and derives the README's table and the chart from that page's text.

dev/tidy/tests/performance/mod.rs reads the tables by the same rules.
"""

import os
import re
from dataclasses import dataclass

import chart
from tables import line

PAGE, README, CHART = "docs/performance.md", "README.md", "docs/images/performance.svg"
# A column with one of these titles has Fairlead's figure divided by the other program's.
RATIO_COLUMNS = "ratio", "rate", "time", "p50", "p99", "CPU", "memory", "growth"
# The README's rows: the section, a pattern for the first cell, the column of the ratio, and the program that it compares with, if
# that is only one of the section's.
HEADLINES = [
    ("failover", "leader is killed: median gap", "ratio", "etcd"),
    ("failover", "leader is killed: failed writes", "ratio", "etcd"),
    ("failover", "leader is restarted with SIGTERM: median gap", "ratio", "etcd"),
    ("store", "`put-64`", "rate", ""),
    ("store", "`get-64`", "rate", ""),
    ("store", "members' memory", "ratio", ""),
    ("upkeep", "per live byte", "ratio", ""),
    ("apiserver", "`api-create-pod`", "CPU", ""),
    ("scheduler-controllers-and-node-agent", "`schedule-plain`", "rate", "Kubernetes"),
    ("scheduler-controllers-and-node-agent", "`idle`", "memory", ""),
    ("5000-nodes-and-150000-pods", "fake nodes are Ready", "ratio", ""),
]


class Failure(Exception):
    """Ends the command with its message."""


@dataclass
class Cell:
    """A cell in a column of ratios."""

    anchor: str
    label: str
    ours: str
    column: str
    # As it is written, or empty if the cell has no number.
    ratio: str

    def is_rate(self):
        return self.column == "rate" or self.column == "ratio" and self.ours.endswith("/s")

    def cost(self):
        """Above 1 where Fairlead is worse."""
        value = float(self.ratio.replace(",", ""))
        return (1 / value if value else float("inf")) if self.is_rate() else value


def region(text, name):
    found = list(re.finditer(rf"^<!-- make performance: {name} -->\n(.*?)^<!-- end -->$", text, re.M | re.S))
    if len(found) != 1 or "<!-- make performance" in found[0][1]:
        raise Failure(f"expected one region from `<!-- make performance: {name} -->` to `<!-- end -->`")
    return found[0]


def fill(text, regions):
    for name, content in regions.items():
        start, end = region(text, name).span(1)
        text = f"{text[:start]}\n{content}\n{text[end:]}"
    return text


def headings(page):
    """The title of the section of each region, by the region's name."""
    titles, title = {}, ""
    for text in page.splitlines():
        if text.startswith("## "):
            title = text[3:]
        elif text.startswith("<!-- make performance: "):
            titles[text.split()[3]] = title
    return titles


def cells(page):
    for anchor in headings(page):
        titles = None
        for text in region(page, anchor)[1].splitlines():
            row = [cell.strip() for cell in text.replace("**", "").split("|")[1:-1]]
            if not text.startswith("|"):
                titles = None
            elif not titles:
                titles = row
            elif not text.startswith("|-"):
                for column, cell in zip(titles, row):
                    if column in RATIO_COLUMNS:
                        yield Cell(anchor, row[0], row[1], column, re.match(r"[\d,.]*", cell)[0])


def readme_table(page):
    def row(cell, lead="", program=""):
        others = re.search(r"Compared with (.+?)\.\s", region(page, cell.anchor)[1])
        others = others and re.search(rf"({program} [\d.]+)" if program else "(.+)", others[1])
        column = "rate" if cell.is_rate() else cell.column
        ratio = cell.ratio and f"{cell.ratio} ×" + ("" if column == "ratio" else f" the {column}")
        return line(f"{lead}[{cell.label}]({PAGE}#{cell.anchor})", cell.ours, ratio, others[1] if others and ratio else "")

    found, text = list(cells(page)), "| figure | Fairlead | ratio | compared with |\n|---|---:|---:|---|\n"
    for anchor, pattern, column, program in HEADLINES:
        matches = [cell for cell in found if (cell.anchor, cell.column) == (anchor, column) and pattern in cell.label]
        if len(matches) != 1:
            raise Failure(f"{PAGE}#{anchor} must have one row with {pattern!r} for the README, and has {len(matches)}")
        text += row(matches[0], program=program)
    measured = [cell for cell in found if cell.ratio]
    return text + (row(max(measured, key=Cell.cost), "**The worst ratio:** ") if measured else "")


def files(root, regions):
    """The new content of each file, by its path below `root`."""
    page = fill((root / PAGE).read_text(), regions)
    readme = fill((root / README).read_text(), {"headlines": readme_table(page)})
    return {PAGE: page, README: readme, CHART: chart.draw([cell for cell in cells(page) if cell.ratio], headings(page))}


def write(path, text):
    path.parent.mkdir(parents=True, exist_ok=True)
    partial = path.with_suffix(".partial")
    with partial.open("w") as file:
        file.write(text)
        file.flush()
        os.fsync(file.fileno())
    partial.replace(path)
