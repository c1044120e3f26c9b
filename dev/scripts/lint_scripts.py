#!/usr/bin/env python3
"""Lints the Python, shell and Go files, tests included, and installs the tools for that.

The files in lint-exempt.txt are exempt, but the Python that ruff.toml names for them has to parse them.
Python outside tests also has to be annotated, and to pass mypy.
"""

import argparse
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

EXEMPT = "dev/scripts/lint-exempt.txt"
SCRIPTS = Path(__file__).resolve().parent
CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "fairlead")
RUFF = CACHE / "lint/bin/ruff"
RUFF_SETTINGS = ["--no-cache", f"--config={SCRIPTS.parents[1] / 'ruff.toml'}", "--"]
LANGUAGES = {".py": "python", ".sh": "shell", ".bash": "shell", ".go": "go"}
INTERPRETERS = {rb"#!.*\bpython": "python", rb"#!.*\b(ba|da)?sh\b": "shell"}


def git(*arguments: str) -> set[str]:
    return set(subprocess.check_output(["git", arguments[0], "-z", *arguments[1:]], text=True).split("\0")) - {""}


def new_files() -> list[Path]:
    exempt = set(Path(EXEMPT).read_text().splitlines())
    present = git("ls-files", "--cached", "--others", "--exclude-standard")
    return [path for path in map(Path, sorted(present - exempt)) if path.is_file()]


def first_line(path: Path) -> bytes:
    with path.open("rb") as file:
        return file.readline(200)


def language(path: Path) -> str | None:
    by_line = (name for pattern, name in INTERPRETERS.items() if re.match(pattern, first_line(path)))
    return LANGUAGES.get(path.suffix) or next(by_line, None)


def is_test(path: Path) -> bool:
    return path.parts[0] == "e2e" or "tests" in path.parts[:-1] or path.name.startswith("test_")


def run(*command: str | Path, directory: Path = Path()) -> subprocess.CompletedProcess[str]:
    return subprocess.run(command, cwd=directory, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)


def failure(*command: str | Path) -> Iterator[str]:
    """The output of a tool that fails on a finding."""
    done = run(*command)
    if done.returncode:
        yield f"{Path(command[0]).name}: {done.stdout.strip()}"


def parse_python(files: list[Path]) -> Iterator[str]:
    """Without any rule, ruff still reports syntax that a file's target version lacks."""
    yield from failure(RUFF, "check", "--output-format=concise", "--ignore=ALL", *RUFF_SETTINGS, *files)


def lint_python(files: list[Path]) -> Iterator[str]:
    yield from failure(RUFF, "check", "--output-format=concise", *RUFF_SETTINGS, *files)
    yield from failure(RUFF, "format", "--diff", *RUFF_SETTINGS, *files)
    version = (SCRIPTS.parents[1] / ".python-version").read_text().strip()
    # One by one, because scripts in different directories may have the same name. Exempt modules have no annotations.
    flags = ["--strict", "--allow-untyped-calls", "--follow-imports=silent", f"--cache-dir={CACHE / 'mypy'}", "--"]
    for path in files:
        if not is_test(path):
            yield from failure(CACHE / "lint/bin/mypy", f"--python-version={version}", *flags, path)


def lint_shell(files: list[Path]) -> Iterator[str]:
    for path in files:
        # A file without an interpreter is sourced by bash.
        dialect = [] if first_line(path).startswith(b"#!") else ["--shell=bash"]
        sources = ["--external-sources", "--source-path=SCRIPTDIR"]
        yield from failure("shellcheck", "--format=gcc", *sources, *dialect, "--", path)


def lint_go(files: list[Path]) -> Iterator[str]:
    formatted = run("gofmt", "-l", "--", *files)
    if formatted.returncode or formatted.stdout:
        yield f"gofmt: not formatted: {formatted.stdout.strip()}"
    for directory in sorted({path.parent for path in files}):
        # It checks whole packages. Only a failure that consists of findings in exempt files is excused.
        vetted = run("go", "vet", ".", directory=directory)
        exempt = {path.name for path in directory.glob("*.go") if path not in files}
        lines = [line for line in vetted.stdout.splitlines() if not line.startswith(("# ", "go: downloading", "\t"))]
        findings = [line for line in lines if line.removeprefix("./").partition(":")[0] not in exempt]
        if vetted.returncode and (findings or not lines):
            yield "\n".join([f"go vet: in {directory}:", *findings])


def main() -> int:
    argparse.ArgumentParser(description=__doc__).parse_args()
    os.chdir(run("git", "rev-parse", "--show-toplevel").stdout.strip())
    os.environ["PATH"] = f"{CACHE / 'bin'}{os.pathsep}{os.environ['PATH']}"
    files = new_files()
    if subprocess.run([SCRIPTS / "setup.sh", "lint"]).returncode:
        return 1
    exempt = [path for path in map(Path, sorted(git("ls-files", "*.py"))) if path.is_file() and path not in files]
    counts, findings = [], list(parse_python(exempt) if exempt else [])
    for name, lint in {"python": lint_python, "shell": lint_shell, "go": lint_go}.items():
        own = [path for path in files if language(path) == name]
        counts.append(f"{len(own)} {name}")
        if own:
            if name == "go" and subprocess.run([SCRIPTS / "setup.sh", "lint-go"]).returncode:
                return 1
            findings += lint(own)
    print(*findings, f"lint: {len(findings)} failed checks in new files ({', '.join(counts)})", sep="\n")
    return 1 if findings else 0


if __name__ == "__main__":
    sys.exit(main())
