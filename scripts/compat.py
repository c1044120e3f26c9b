#!/usr/bin/env python3
"""Checks with cargo-semver-checks that every library crate of each release still has its public API and its features.

Usage: compat.py COMMIT...      (in the workspace's directory; `make compat` passes the releases)

Each tree is documented once, as rustdoc's JSON, in `compat` below the target directory. The releases' results are cached there.
The tool has no lint for most changes of a parameter's, a field's or a result's type.
"""

import fcntl
import json
import os
import pathlib
import re
import shutil
import subprocess
import sys
import tempfile

import rustdoc_link

TOOL_VERSION = "0.51.0"
TOOLS = pathlib.Path(os.environ.get("XDG_CACHE_HOME") or pathlib.Path.home() / ".cache") / "fairlead/tools"
TOOL_FOUND_BREAKS = 100
RUSTDOC_FLAGS = "-Zunstable-options --output-format=json --document-private-items --document-hidden-items --cap-lints=allow"

# Breaks that a later release has made permanent: (release, crate, start of the finding). The comparison with that later
# release still rejects further variants.
EXCEPTIONS = [
    ("469ad0c", "fairlead_chaos_tests", "enum_variant_added: variant Spec:"),
    ("469ad0c", "fairlead_chaos_tests", "enum_variant_added: variant Blow:"),
    # A false finding: the trait is unchanged, and other crates can implement it under this path.
    ("469ad0c", "fairlead_apiserver", "trait_newly_sealed: trait fairlead_apiserver::registry::model::Converter "),
]


def output(*command, **options):
    return subprocess.check_output(command, encoding="utf-8", **options).strip()


def metadata(tree):
    return json.loads(output("cargo", "metadata", "--no-deps", "--format-version=1", cwd=tree))


def install_tool():
    """Returns the tool's path. Only its query engine is optimized, which shortens the build."""
    tool = TOOLS / "bin/cargo-semver-checks"
    if not tool.exists() or output(tool, "--version").split()[-1] != TOOL_VERSION:
        profile = ["debug=false", "debug-assertions=false", "incremental=false"]
        # Its manifest optimizes all dependencies.
        profile += ['package."*".opt-level=0', "package.trustfall_core.opt-level=1"]
        command = ["cargo", "install", "--locked", "--debug", f"--root={TOOLS}", f"--target-dir={TOOLS}-target"]
        command += [f"--config=profile.dev.{setting}" for setting in profile]
        subprocess.check_call([*command, f"cargo-semver-checks@{TOOL_VERSION}"])
    return tool


def document(tree, target):
    """Documents the libraries of a tree, and returns the directory with CRATE.json for each and features.json."""
    packages = metadata(tree)["packages"]
    environment = dict(os.environ, CARGO_TARGET_DIR=str(target), RUSTC_BOOTSTRAP="1", RUSTDOCFLAGS=RUSTDOC_FLAGS)
    environment["CARGO_INCREMENTAL"] = "0"
    # Cargo compares relative paths and modification times, so it would take one tree's crates for another's.
    last_tree = target.with_name("last-tree")
    if not last_tree.exists() or last_tree.read_text() != str(tree):
        members = [f"--package={package['name']}" for package in packages]
        subprocess.check_call(["cargo", "clean", "--quiet", "--locked", *members], cwd=tree, env=environment)
        shutil.rmtree(target / "doc", ignore_errors=True)
        last_tree.write_text(str(tree))
    command = ["cargo", "doc", "--locked", "--workspace", "--lib", "--no-deps", "--all-features"]
    subprocess.check_call(command, cwd=tree, env=environment)
    features = {
        library["name"]: list(package["features"])
        for package in packages
        for library in package["targets"]
        if "lib" in library["kind"]
    }
    (target / "doc/features.json").write_text(json.dumps(features))
    return target / "doc"


def document_release(commit, cache):
    # The JSON format belongs to the compiler's version.
    directory = cache / f"{commit}-{output('rustc', '--version').split()[1]}"
    if not directory.exists():
        with tempfile.TemporaryDirectory() as tree:
            subprocess.run(["tar", "-x", "-C", tree], input=subprocess.check_output(["git", "archive", commit]), check=True)
            document(tree, cache / "target").rename(directory)
    return directory


class Tree:
    """The documented libraries of a tree."""

    def __init__(self, directory):
        self.features = json.loads((directory / "features.json").read_text())
        self.crates = {name: rustdoc_link.Crate(directory / f"{name}.json") for name in self.features}


def run_tool(tool, baseline, current):
    """Returns the breaks between two rustdoc documents, each as `LINT: MESSAGE`."""
    command = [tool, "semver-checks", "--release-type=minor", "--color=never"]
    with tempfile.TemporaryDirectory() as directory:
        for side, content in [("baseline", baseline), ("current", current)]:
            path = pathlib.Path(directory, f"{side}.json")
            path.write_text(json.dumps(content))
            command.append(f"--{side}-rustdoc={path}")
        result = subprocess.run(command, capture_output=True, encoding="utf-8", check=False)
    sections = re.findall(r"^--- failure (\w+):(?s:.*?)^Failed in:\n((?:.+\n)+)", result.stdout, re.MULTILINE)
    breaks = [f"{lint}: {line.strip()}" for lint, lines in sections for line in lines.splitlines()]
    if result.returncode != (TOOL_FOUND_BREAKS if breaks else 0):
        sys.exit(f"compat: cargo-semver-checks exited with {result.returncode}:\n{result.stdout}{result.stderr}")
    return breaks


def compare(tool, name, release, current):
    if name not in current.crates:
        return ["crate_missing: the workspace no longer has this library"]
    breaks = [f"feature_missing: {feature}" for feature in release.features[name] if feature not in current.features[name]]
    old, new = (rustdoc_link.link(tree.crates, name) for tree in (release, current))
    return breaks if old == new else breaks + run_tool(tool, old, new)


def check(tool, commit, release, current):
    """Prints a line for each crate of a release and one for each break. Returns the number of breaks."""
    count = 0
    for name in sorted(release.crates):
        allowed = tuple(start for since, crate, start in EXCEPTIONS if commit.startswith(since) and crate == name)
        findings = sorted(set(compare(tool, name, release, current)))
        breaks = [finding for finding in findings if not finding.startswith(allowed)]
        note = f" ({len(findings) - len(breaks)} findings are listed exceptions)" if findings != breaks else ""
        print(f"{'FAIL' if breaks else 'ok':4} {commit[:8]} {name}{note}", *breaks, sep="\n     ", flush=True)
        count += len(breaks)
    return count


def main():
    if len(sys.argv) < 2 or sys.argv[1].startswith("-"):
        sys.exit(__doc__)
    commits = [output("git", "rev-parse", "--verify", f"{name}^{{commit}}") for name in sys.argv[1:]]
    tool, workspace = install_tool(), metadata(".")
    cache = pathlib.Path(workspace["target_directory"], "compat")
    cache.mkdir(parents=True, exist_ok=True)
    with open(cache / "lock", "wb") as lock:
        # Clones share the target directory.
        fcntl.flock(lock, fcntl.LOCK_EX)
        releases = {commit: document_release(commit, cache) for commit in commits}
        current = Tree(document(workspace["workspace_root"], cache / "target"))
    count = sum(check(tool, commit, Tree(directory), current) for commit, directory in releases.items())
    print(f"compat: {count} breaking changes")
    sys.exit(1 if count else 0)


if __name__ == "__main__":
    try:
        main()
    except subprocess.CalledProcessError as error:
        sys.exit(f"compat: `{' '.join(map(str, error.cmd))}` exited with {error.returncode}")
