"""Formats figures as the tables of one section. Every figure passes through `Section.get`, which notes those that are missing."""

import math
import re
from dataclasses import replace

from reports import Figure

MISSING = "not measured"
REASON_CHARS_MAX = 200


def number(value):
    """Three significant digits, or all before the point."""
    return f"{value:,.{max(0, 2 - math.floor(math.log10(abs(value)))) if value else 0}f}"


def ratio(value):
    decimals = 2 if not value else 1 if value >= 10 else max(2, 1 - math.floor(math.log10(value)))
    return f"{value:,.{decimals}f}"


def millis(value):
    return f"{number(value / 1e3)} s" if value >= 999.5 else f"{number(value)} ms"


def seconds(value):
    return millis(value * 1e3)


def count(value):
    return f"{value:,.0f}"


def unit(suffix):
    return lambda value: number(value) + suffix


def quoted(reason):
    """An error's message without this machine's paths, and without anything that Markdown would interpret."""
    text = re.sub(r"(?<![\w/])(\.\.)?/[^\s:,\"']+", "PATH", " ".join(str(reason).split()))
    return "`" + re.sub(r"[`|\[\]<>]", "'", text)[:REASON_CHARS_MAX] + "`"


def line(*cells):
    return "|" + "".join(f" {cell} |" if cell else " |" for cell in cells) + "\n"


def head(*titles):
    return line(*titles) + "|---|" + "---:|" * (len(titles) - 1) + "\n"


def target(figure, show):
    if not figure.target:
        return ""
    kind, bound = figure.target
    value = f"{bound:g} ×" if figure.target_is_on_ratio() else re.sub(r"(\.\d*?[1-9])0+\b|\.0+\b", r"\1", show(bound))
    return ("≥ " if kind.endswith("at_least") else "≤ " if bound else "") + value


class Section:
    def __init__(self, run):
        self.run, self.text, self.steps, self.notes, self.is_complete = run, "", {}, {}, True

    def get(self, step, workload, name, is_compared=True):
        self.steps[step] = None
        report = self.run.reports.get(step)
        figure = report.figures.get((workload, name), Figure()) if report else Figure()
        notes = report.notes.get(workload, []) if report else []
        self.notes |= {f"`{workload}`: {what}: {quoted(why)}.": None for what, why in notes}
        if figure.ours is None or is_compared and figure.theirs is None:
            self.is_complete = False
            if not notes:
                self.notes[f"The step `{step}` {self.run.endings.get(step, 'did not run')}, and some of its figures are missing."] = None
        return figure

    def table(self, *titles):
        self.text += "\n" + head(*titles)

    def row(self, label, show, figure, *more, bound=None, is_compared=True, has_ratio=True):
        """One figure under the titles figure, Fairlead, the other program, ratio and target."""
        figure = replace(figure, target=bound or figure.target)
        ours, theirs = (MISSING if value is None else show(value) for value in (figure.ours, figure.theirs))
        quotient = ratio(figure.ratio()) if is_compared and has_ratio and figure.ratio() is not None else ""
        if figure.misses_target():
            ours, quotient = (ours, f"**{quotient}**") if figure.target_is_on_ratio() else (f"**{ours}**", quotient)
        self.text += line(label, ours, theirs if is_compared else "", quotient, target(figure, show), *more)

    def compare(self, step, workload, name, label, show, *more, **options):
        self.row(label, show, self.get(step, workload, name), *more, **options)

    def alone(self, step, workload, name, label, show, bound=None):
        self.row(label, show, self.get(step, workload, name, False), bound=bound, is_compared=False)

    def ratios(self, step, workload, about, shown, show, names):
        """One workload: our figure `shown`, and the ratio of each figure in `names`. An empty name leaves its column empty."""

        def cell(figure):
            if figure.ratio() is None:
                return MISSING if None in (figure.ours, figure.theirs) else ""
            text = ratio(figure.ratio())
            return f"**{text}** ({target(figure, show).removesuffix(' ×')})" if figure.misses_target() else text

        ours = self.get(step, workload, shown, False).ours
        cells = [name and cell(self.get(step, workload, name)) for name in names]
        self.text += line(f"`{workload}`: {about}", MISSING if ours is None else show(ours), *cells)

    def markdown(self, others):
        def command(step):
            return f"fairlead bench {' '.join(step.arguments)}  # {self.run.times.get(step.name, 'not run')}\n"

        commands = "".join(command(self.run.steps[name]) for name in self.steps if name in self.run.steps)
        notes = "".join(f"- {note}\n" for note in self.notes)
        return (f"Compared with {others}.\n" if others else "") + self.text + (notes and "\n" + notes) + f"\n```sh\n{commands}```\n"
