"""Remembers which jobs have passed, and on what, so that an interrupted run can be resumed.

A pass counts only for the same command, binaries, files other than Rust's, and FAIRLEAD_ variables. Starting a job forgets its
earlier pass, so that a failure or an interruption is never hidden by one.
"""

import functools
import hashlib
import json
import os
from pathlib import Path

# Written by builds and tests, and read by none.
IGNORED = {".git", "target", "bin", "corpus", "artifacts", "__pycache__", "local.toml"}
# They change how a binary is built, which its own stamp shows.
BUILD_VARIABLES = {"FAIRLEAD_BUILD_ONCE", "FAIRLEAD_RUSTC_WRAPPER"}


def digest(value):
    return hashlib.sha256(json.dumps(value).encode()).hexdigest()


def stamp(path):
    """Changes when the file is built or installed again."""
    try:
        status = os.stat(path)
    except OSError:
        return None
    return status.st_size, status.st_mtime_ns


@functools.cache
def tree_digests(root):
    """The digests of the tree's files: without Rust's, which a binary's stamp covers, and with them."""
    data, everything = hashlib.sha256(), hashlib.sha256()
    for directory, directories, files in os.walk(root):
        directories[:] = sorted(set(directories) - IGNORED)
        for path in (Path(directory, name) for name in sorted(set(files) - IGNORED)):
            content = hashlib.sha256(path.read_bytes() if path.is_file() else b"").digest()
            for total in [everything] if path.suffix == ".rs" else [everything, data]:
                total.update(bytes(path) + content)
    return data.hexdigest(), everything.hexdigest()


class Passes:
    def __init__(self, directory, root):
        # Clones share the target directory.
        self.directory, self.root = directory / digest(root)[:16], root
        self.directory.mkdir(parents=True, exist_ok=True)
        tree_digests(root)

    def key(self, command, programs, reads_rust):
        """What a pass of `command` is valid for. `programs` are the executables that it may run."""
        names = sorted(name for name in os.environ if name.startswith("FAIRLEAD_") and name not in BUILD_VARIABLES)
        variables = [(name, os.environ[name], stamp(os.environ[name])) for name in names]
        stamps = [stamp(program) for program in programs]
        return digest([command, stamps, tree_digests(self.root)[reads_rust], variables, os.getuid()])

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
