"""The parts of `make test-all`, as parts.toml defines them: which tests leave `make test`, and which changes call for them.

A pattern is the beginning of `DIRECTORY:TARGET TEST`, and always has the whole name of the binary.
"""

import subprocess
import tomllib
from collections.abc import Iterable
from dataclasses import dataclass, field
from fnmatch import fnmatch
from pathlib import Path

FILE = "dev/scripts/runner/parts.toml"


@dataclass(frozen=True)
class Part:
    about: str
    # Shell patterns for the files whose change calls for this part. `*` also matches a slash.
    paths: list[str]
    # Tests that only this part runs, each with the test that covers its feature in `make test`.
    moved: dict[str, str] = field(default_factory=dict)
    # Tests that run in full here and on a sample in `make test`, each with the file that reads FAIRLEAD_QUICK for it.
    sampled: dict[str, str] = field(default_factory=dict)

    def patterns(self) -> list[str]:
        return [*self.moved, *self.sampled]


def binary_of(pattern: str) -> str:
    return pattern.partition(" ")[0]


def matching(patterns: Iterable[str], binary: str, tests: Iterable[str]) -> list[str]:
    beginnings = tuple(pattern for pattern in patterns if binary_of(pattern) == binary)
    return [test for test in tests if f"{binary} {test}".startswith(beginnings)]


class Parts:
    def __init__(self, root: Path) -> None:
        self.root = root
        path = root / FILE
        table = tomllib.loads(path.read_text()) if path.exists() else {}
        self.budget_cpu_seconds: float | None = table.get("budget_cpu_seconds")
        self.by_name = {name: Part(**part) for name, part in table.get("part", {}).items()}
        self.moved = {test: substitute for part in self.by_name.values() for test, substitute in part.moved.items()}
        self.patterns = [pattern for part in self.by_name.values() for pattern in part.patterns()]

    def binaries(self) -> set[str]:
        return {binary_of(pattern) for pattern in [*self.patterns, *self.moved.values()]}

    def mistakes(self, binary: str, tests: list[str]) -> list[str]:
        """What the file says of a binary that its tests contradict. CI runs no part, so a lost substitute would go unseen."""
        staying = set(tests) - set(matching(self.moved, binary, tests))
        lost = [
            f"{FILE}: `{substitute}`, the substitute of `{moved}`, is no test of `make test`"
            for moved, substitute in self.moved.items()
            if binary_of(substitute) == binary and not matching([substitute], binary, staying)
        ]
        return lost + [
            f"{FILE}: `{pattern}` matches no test"
            for pattern in self.patterns
            if binary_of(pattern) == binary and not matching([pattern], binary, tests)
        ]

    def called_for(self, changed: list[str]) -> dict[str, str]:
        """The parts that these files call for, each with the first file that does."""
        found: dict[str, str] = {}
        for name, part in self.by_name.items():
            patterns = [*part.paths, *part.sampled.values()]
            for path in changed:
                if any(fnmatch(path, pattern) for pattern in patterns):
                    found.setdefault(name, path)
        return found


def git(root: Path, *arguments: str) -> list[str] | None:
    """The names that git prints, or None if it fails, as it does in a tree without history."""
    try:
        done = subprocess.run(["git", *arguments], cwd=root, capture_output=True, text=True, check=True)
    except FileNotFoundError, subprocess.CalledProcessError:
        return None
    return done.stdout.strip("\0\n").split("\0") if done.stdout else []


def changed_files(root: Path, since: str | None) -> list[str] | None:
    """What differs from where the branch left `since`: by default its upstream, or else the last commit."""
    for other in [since] if since else ["@{upstream}", "HEAD"]:
        if base := git(root, "merge-base", "--end-of-options", other, "HEAD"):
            changed = git(root, "diff", "--name-only", "--no-renames", "-z", base[0], "--") or []
            return changed + (git(root, "ls-files", "--others", "--exclude-standard", "-z") or [])
    return None
