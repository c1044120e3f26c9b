#!/usr/bin/env python3
"""Checks that `cargo test -p NAME` gives every library the features that it has in `cargo test --workspace`.

Then a crate's tests reuse what any other selection has built. Other projects' libraries get their features from the crate
devdeps, whose manifest --write generates. For the workspace's own libraries it prints the dev-dependency to add.
Cargo's unit graph is unstable, and is only read here: no build depends on it.
"""

import argparse
import json
import os
import re
import subprocess
import sys
from pathlib import Path

DEV_MANIFEST = Path("dev/devdeps/Cargo.toml")
# The first should build in seconds from nothing, and the second has only benchmarks.
EXEMPT = {"fairlead-tidy", "fairlead-micro-bench"}
HEADER = """\
# Written by `dev/scripts/features.py --write`.
[package]
name = "fairlead-dev"
version = "0.0.0"
edition = "2024"
license = "Apache-2.0"
publish = false
"""
HOST, TARGET = "build-dependencies", "dependencies"


def cargo(*arguments):
    return subprocess.check_output(["cargo", *arguments], env=dict(os.environ, RUSTC_BOOTSTRAP="1"), text=True)


def libraries(target, selection):
    """Maps (section, name, version) of each library that the tests of a selection need to its features."""
    # Only with --target does the graph tell the build scripts' libraries from the program's.
    graph = json.loads(cargo("test", "-Zunstable-options", "--unit-graph", f"--target={target}", selection))
    found = {}
    for unit in graph["units"]:
        if {"lib", "rlib", "proc-macro"} & set(unit["target"]["kind"]):
            location, _, package = unit["pkg_id"].rpartition("#")
            name, _, version = package.rpartition("@")
            found[TARGET if unit["platform"] else HOST, name or Path(location).name, version] = unit["features"]
    return found


def differences(members):
    """Yields (member, library, features) for each library that lacks features in the tests of that member alone."""
    target = subprocess.check_output(["rustc", "--print=host-tuple"], text=True).strip()
    wanted = libraries(target, "--workspace")
    for member in sorted(members - EXEMPT):
        for library, features in libraries(target, f"--package={member}").items():
            if features != wanted[library]:
                yield member, library, wanted[library]


def manifest(entries):
    text = HEADER
    for section in TARGET, HOST:
        text += f"\n[{section}]\n"
        for (_, name, version), features in sorted(entry for entry in entries.items() if entry[0][0] == section):
            compatible = re.match(r"(0\.)*\d+", version)[0]
            text += f'{name}-{compatible.replace(".", "-")} = {{ package = "{name}", version = "{compatible}", '
            text += f"default-features = false, features = {json.dumps(features)} }}\n"
    return text


def write(members):
    """Starts from no entry, so that those go which are no longer needed."""
    entries = {}
    while True:
        DEV_MANIFEST.write_text(manifest(entries))
        found = list(differences(members))
        new = {library: features for _, library, features in found if library[1] not in members}
        if new.items() <= entries.items():
            return found
        entries.update(new)


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--write", action="store_true", help=f"write {DEV_MANIFEST} first")
    options = parser.parse_args()
    os.chdir(Path(__file__).resolve().parents[2])
    packages = json.loads(cargo("metadata", "--no-deps", "--format-version=1"))["packages"]
    members = {package["name"] for package in packages}
    has_dev = {package["name"] for package in packages if "fairlead-dev" in (it["name"] for it in package["dependencies"])}
    problems = set()
    for member, (_, name, _), features in write(members) if options.write else differences(members):
        if name in members:
            problems.add(f"{member}: add the dev-dependency {name} = {{ workspace = true, features = {json.dumps(features)} }}")
        elif member in has_dev:
            problems.add(f"{name} has other features in some crates' tests: run dev/scripts/features.py --write")
        else:
            problems.add(f"{member}: add the dev-dependency fairlead-dev.workspace = true")
    print(*sorted(problems), f"features: {len(problems)} differences between single crates and the workspace", sep="\n")
    return bool(problems)


if __name__ == "__main__":
    sys.exit(main())
