"""Remembers which jobs have passed, and on what, so that an interrupted run can be resumed.

A pass counts only for the same command, binaries, files other than Rust's, and environment variables that the tree names.
Starting a job forgets its earlier pass, so that a failure or an interruption is never hidden by one.
"""

import hashlib
import json
import os
import re
from pathlib import Path

# Written by builds and tests, and read by none.
IGNORED = {".git", "target", "bin", "corpus", "artifacts", "__pycache__", "local.toml", "costs.tsv"}
# They describe the command line, the terminal or the build, and no test's result depends on them.
IGNORED_VARIABLES = r"ARGS|TEST|PARTS|MAKE.*|MFLAGS|(OLD)?PWD|SHLVL|TERM|COLUMNS|LINES|SSH_.*|FAIRLEAD_(BUILD_ONCE|RUSTC_WRAPPER)"


def digest(value):
    return hashlib.sha256(json.dumps(value).encode()).hexdigest()


def stamp(path):
    """Changes when the file is built or installed again."""
    status = os.stat(path) if os.path.isfile(path) else None
    return status and (status.st_size, status.st_mtime_ns)


def scan(root):
    """Digests of the tree's files without Rust's, which a binary's stamp covers, and with them; the variables that they name."""
    data, everything, words = hashlib.sha256(), hashlib.sha256(), set()
    for directory, directories, files in os.walk(root):
        directories[:] = sorted(set(directories) - IGNORED)
        for path in (Path(directory, name) for name in sorted(set(files) - IGNORED)):
            content = path.read_bytes() if path.is_file() else b""
            words.update(re.findall(rb"[A-Z][A-Z0-9_]+", content))
            for total in [everything] if path.suffix == ".rs" else [everything, data]:
                total.update(bytes(path) + hashlib.sha256(content).digest())
    names = sorted(name for name in os.environ if os.fsencode(name) in words or name.startswith("FAIRLEAD_"))
    variables = [(name, os.environ[name]) for name in names if not re.fullmatch(IGNORED_VARIABLES, name)]
    return data.hexdigest(), everything.hexdigest(), [(name, value, stamp(value)) for name, value in variables]


class Passes:
    def __init__(self, directory, root):
        # Clones share the target directory.
        self.directory = directory / digest(root)[:16]
        self.directory.mkdir(parents=True, exist_ok=True)
        self.data, self.everything, self.variables = scan(root)

    def key(self, command, programs, reads_rust):
        """What a pass of `command` is valid for. `programs` are the executables that it may run."""
        files = self.everything if reads_rust else self.data
        return digest([command, [stamp(program) for program in programs], files, self.variables, os.getuid()])

    def path(self, name):
        return self.directory / digest(name)[:32]

    def count(self, name, key):
        """How many tests of the job have passed on `key`; None if it has to run."""
        try:
            recorded, count = json.loads(self.path(name).read_text())
        except (FileNotFoundError, ValueError):
            return None
        return count if recorded == key else None

    def forget(self, name):
        self.path(name).unlink(missing_ok=True)

    def record(self, name, key, count):
        self.path(name).write_text(json.dumps([key, count]))
