#!/usr/bin/env python3
"""Regenerates the flag reference in docs/configuration.md from a binary's --help.

Usage: configuration.py BINARY [--check]

With --check nothing is written: if the page is stale, the difference is printed and the exit status is 1.
"""

import difflib
import pathlib
import re
import subprocess
import sys

PAGE = pathlib.Path(__file__).resolve().parent.parent / "docs/configuration.md"
MARK = "<!-- Generated from here on: scripts/configuration.py PATH/TO/fairlead -->\n"
SECTION = re.compile(r"^(\S.*):\n((?:  --.*\n    .*\n)+)", re.MULTILINE)
FLAG = re.compile(r"  (--\S+)(?: '(.*)')?\n    (.*?)(?: \[(no effect|not supported)\b.*\])?\n")
GROUPS = {"no effect": "Accepted without effect", "not supported": "Rejected if set"}


def cell(text):
    """Escapes what Markdown would interpret in a table cell."""
    return re.sub(r"([|*<$])", r"\\\1", text)


def tables(usage):
    """Renders a help text that has each description below its flag: a table per section, and lists of the flags that do not work."""
    usage = re.sub(r"(?m)^    .*(?:\n    .*)+", lambda wrapped: wrapped[0].replace("\n    ", " "), usage)
    parts, others = [], {group: [] for group in GROUPS}
    for title, body in SECTION.findall(usage):
        rows = []
        for name, default, description, group in FLAG.findall(body):
            if group:
                others[group].append(f"`{name}`")
            else:
                rows.append(f"| `{name}` | {f'`{default}`' if default else ''} | {cell(description)} |\n")
        if rows:
            parts.append(f"### {title}\n\n| flag | default | meaning |\n|---|---|---|\n{''.join(rows)}")
    parts += [f"### {GROUPS[group]}\n\n{', '.join(names)}\n" for group, names in others.items() if names]
    text = "\n".join(parts)
    missing = [name for name in re.findall(r"^  (--\S+)", usage, re.MULTILINE) if f"`{name}`" not in text]
    if missing or not parts:
        sys.exit(f"configuration.py: cannot parse the help text; flags not found: {missing}")
    return text


def verbatim(usage):
    return f"```text\n{usage}```\n"


COMPONENTS = [
    ("Store", "store", tables),
    ("Apiserver", "apiserver", tables),
    ("Controllers", "controllers", verbatim),
    ("Cloud controllers", "cloud-controller-manager", verbatim),
    ("Scheduler", "scheduler", verbatim),
    ("Node agent", "nodeagent", verbatim),
    ("Service proxy", "proxy", verbatim),
    ("Server", "server", verbatim),
    ("Agent", "agent", verbatim),
    ("Separate components", "components", verbatim),
]


def main():
    if len(sys.argv) < 2 or sys.argv[2:] not in ([], ["--check"]):
        sys.exit(__doc__)
    old = PAGE.read_text(encoding="utf-8")
    new = old[: old.index(MARK)] + MARK
    for title, command, render in COMPONENTS:
        usage = subprocess.check_output([sys.argv[1], command, "--help"], encoding="utf-8")
        new += f"\n## {title}\n\n{render(usage)}"
    if not sys.argv[2:]:
        PAGE.write_text(new, encoding="utf-8")
    elif new != old:
        sys.stdout.writelines(difflib.unified_diff(old.splitlines(True), new.splitlines(True), "page", "--help", n=0))
        sys.exit(f"docs/configuration.md is stale; run: scripts/configuration.py {sys.argv[1]}")


if __name__ == "__main__":
    main()
