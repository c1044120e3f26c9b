"""Which test binaries a run needs. Only those are built."""

import functools
import os
import re
from dataclasses import dataclass
from pathlib import Path

# libtest's flags that take no value, so that every other word is a filter.
PLAIN_FLAGS = {"--nocapture", "--no-capture", "--exact", "--ignored", "--include-ignored"}


class NoMatch(Exception):
    pass


@dataclass(frozen=True)
class Target:
    """A test binary, or with the kind `doc` a library's documentation tests."""

    package: str
    kind: str
    cargo_name: str
    name: str
    source: Path

    @property
    def flag(self):
        return f"--{self.kind}" if self.kind in ("lib", "doc") else f"--{self.kind}={self.cargo_name}"


def binary_name(root, manifest, target):
    suffix = target["name"] if target["kind"][0] in ("test", "bin") else "lib"
    return f"{os.path.relpath(Path(manifest).parent, root)}:{suffix}"


def all_targets(metadata):
    for package in metadata["packages"]:
        for target in package["targets"]:
            kind = target["kind"][0] if target["kind"][0] in ("test", "bin") else "lib"
            name, source = binary_name(metadata["workspace_root"], package["manifest_path"], target), Path(target["src_path"])
            if target["test"]:
                yield Target(package["name"], kind, target["name"], name, source)
            if target["doctest"]:
                yield Target(package["name"], "doc", target["name"], "doc", source)


def with_dependencies(metadata, names):
    """These packages, and the members of the workspace that they link."""
    members = {package["name"]: package["dependencies"] for package in metadata["packages"]}
    if unknown := set(names) - members.keys():
        raise NoMatch(f"the workspace has no package {' '.join(sorted(unknown))}")
    found, pending = set(), list(names)
    while pending:
        name = pending.pop()
        if name in members and name not in found:
            found.add(name)
            pending += [dependency["name"] for dependency in members[name] if dependency["kind"] != "dev"]
    return found


@functools.cache
def sources(directory):
    """The text of each Rust file below a directory, and of the files that those include from elsewhere."""
    texts, pending = {}, list(directory.rglob("*.rs"))
    while pending:
        path = pending.pop().resolve()
        if path not in texts and path.is_file():
            texts[path] = path.read_text(errors="replace")
            for name in re.findall(r'(?:#\[path = |include!\()"([^"]+)"', texts[path]):
                included = path.parent / name
                is_leaf = included.is_file() and not re.search(r"mod \w+;", included.read_text(errors="replace"))
                pending += [included] if is_leaf else included.parent.rglob("*.rs")
    return texts


def may_contain(target, filters, macros):
    """False only if no test of the target can match. A test's name consists of words from its crate's source, or from a macro."""
    texts = sources(target.source.parent)
    if target.kind == "doc":
        # Their names start with the file's path, and end with a line number.
        texts = [f"{path}\n{text}" for path, text in texts.items() if "```" in text or "#[doc" in text]
        filters, before_module = [re.sub(r"\(?line \d*", "", text) for text in filters], ""
    else:
        # A macro or a harness of the target's own may make any word a module's name.
        is_plain = not any("mod $" in text for text in texts.values()) and "test result: " not in texts[target.source.resolve()]
        texts, before_module = [*texts.values(), *macros], r"mod \w*" if is_plain else ""

    def has(word, is_module):
        return any(word in text and (not is_module or re.search(rf"{before_module}{word}\b", text)) for text in texts)

    return any(all(has(word, colons) for word, colons in re.findall(r"(\w+)(::)?", each)) for each in filters)


def select(metadata, packages, only, arguments):
    """The targets of `packages` and their dependencies that a pattern of `only` names, and that libtest's `arguments` may select."""
    everything = list(all_targets(metadata))
    packages = with_dependencies(metadata, packages) if packages else {target.package for target in everything}
    targets = [target for target in everything if target.package in packages]
    for pattern in only:
        if not any(re.fullmatch(pattern, target.name) for target in targets):
            raise NoMatch(f"--only {pattern} matches none of: {' '.join(sorted({target.name for target in targets}))}")
    targets = [target for target in targets if not only or any(re.fullmatch(pattern, target.name) for pattern in only)]
    filters = [word for word in arguments if word not in PLAIN_FLAGS]
    if not filters or any(word.startswith("-") for word in filters):
        return targets
    libraries = {target.source.parent for target in everything if target.kind in ("lib", "doc")}
    macros = [text for library in libraries for text in sources(library).values() if "#[macro_export]" in text and "test" in text]
    return [target for target in targets if may_contain(target, filters, macros)]


def cargo_arguments(targets):
    return sorted({f"--package={target.package}" for target in targets}) + sorted({target.flag for target in targets})
