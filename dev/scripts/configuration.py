#!/usr/bin/env python3
"""Regenerates the lists of flags that do not work in docs/configuration.md, from a binary's --help.

Usage: configuration.py BINARY [--check]

With --check nothing is written: if the page is stale, the difference is printed and the exit status is 1.
"""

import difflib
import pathlib
import re
import subprocess
import sys

PAGE = pathlib.Path(__file__).resolve().parents[2] / "docs/configuration.md"
MARK = "<!-- Generated from here on: dev/scripts/configuration.py PATH/TO/fairlead -->\n"
FLAG = re.compile(r"  (--\S+)(?: '.*')?\n    .*?(?: \[(no effect|not supported)\b.*\])?\n")
GROUPS = {"no effect": "These flags are accepted without effect", "not supported": "These flags are rejected if set"}
COMPONENTS = [("Store", "store"), ("Apiserver", "apiserver")]


def unused_flags(usage):
    """Lists the flags that do not work, from a help text that has each description below its flag."""
    usage = re.sub(r"(?m)^    .*(?:\n    .*)+", lambda wrapped: wrapped[0].replace("\n    ", " "), usage)
    flags = FLAG.findall(usage)
    missing = set(re.findall(r"^  (--\S+)", usage, re.MULTILINE)) - {name for name, _ in flags}
    if missing or not flags:
        sys.exit(f"configuration.py: cannot parse the help text; flags not found: {sorted(missing)}")
    lists = {sentence: [f"`{name}`" for name, mark in flags if mark == group] for group, sentence in GROUPS.items()}
    return "\n".join(f"{sentence}: {', '.join(names)}.\n" for sentence, names in lists.items() if names)


def main():
    if len(sys.argv) < 2 or sys.argv[2:] not in ([], ["--check"]):
        sys.exit(__doc__)
    old = PAGE.read_text(encoding="utf-8")
    new = old[: old.index(MARK)] + MARK
    for title, command in COMPONENTS:
        usage = subprocess.check_output([sys.argv[1], command, "--help"], encoding="utf-8")
        new += f"\n## {title}\n\n{unused_flags(usage)}"
    if not sys.argv[2:]:
        PAGE.write_text(new, encoding="utf-8")
    elif new != old:
        sys.stdout.writelines(difflib.unified_diff(old.splitlines(True), new.splitlines(True), "page", "--help", n=0))
        sys.exit(f"docs/configuration.md is stale; run: dev/scripts/configuration.py {sys.argv[1]}")


if __name__ == "__main__":
    main()
