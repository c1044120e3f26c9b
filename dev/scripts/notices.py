#!/usr/bin/env python3
"""Writes a program's bill of materials and its dependencies' licences into a directory.

cargo-cyclonedx lists the crates. cargo-about checks their licences against packaging/about.toml, and gives the texts. This adds what
those miss: a crate's other notices, the C and C++ libraries inside crates, Rust's standard library, and the owners of the
FILEs of this machine that are linked in or shipped.
Usage: dev/scripts/notices.py fairlead|etcd DIRECTORY [FILE...]
"""

import hashlib
import json
import os
import platform
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from urllib.parse import quote

TOP = Path(__file__).resolve().parents[2]
CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "fairlead"
PACKAGES = {"fairlead": "cli", "etcd": "store/cli"}
LICENCE_FILE = re.compile(r"(licen[sc]e|unlicense|copying|copyright|notice)(?!.*\.(rs|toml|yml)$)", re.I)
NOT_LINKED = {"benches", "contrib", "examples", "tests"}

# The library that a crate bundles: its repository, the licence under which we use it, and the texts of the parts that are linked.
# The crate's version ends with the library's. ring's C code is its own.
BUNDLED = {
    "libbpf-sys": ("libbpf/libbpf", "BSD-2-Clause", ["libbpf/LICENSE.BSD-2-Clause"]),
    "libmimalloc-sys": ("microsoft/mimalloc", "MIT", ["mimalloc/LICENSE"]),
    "librocksdb-sys": (
        "facebook/rocksdb",
        "Apache-2.0 AND BSD-3-Clause AND BSD-2-Clause",
        ["rocksdb/include/rocksdb/db.h", "rocksdb/LICENSE.Apache", "rocksdb/LICENSE.leveldb", "rocksdb/util/xxhash.h"],
    ),
    "lz4-sys": ("lz4/lz4", "BSD-2-Clause", ["liblz4/lib/LICENSE"]),
    "ring": None,
    "zstd-sys": ("facebook/zstd", "BSD-3-Clause", ["zstd/LICENSE"]),
}
# Whose API definitions are compiled in, all under Apache-2.0. The bill omits them: scanners would report the flaws of code that is not here.
API_DEFINITIONS = {"etcd": "etcd-io/etcd", "gRPC": "grpc/grpc-proto", "Kubernetes": "kubernetes/kubernetes"}
# Of the files that are linked in or copied into an image, by Debian's source package.
SYSTEM_LICENCES = {
    "busybox": "GPL-2.0-only",
    "ca-certificates": "MPL-2.0",
    "etcd": "Apache-2.0 AND BSD-3-Clause",
    "gcc": "GPL-3.0-or-later WITH GCC-exception-3.1",
    "glibc": "LGPL-2.1-or-later",
    "libseccomp": "LGPL-2.1-only",
    "libunwind": "MIT",
    "strace": "LGPL-2.1-or-later",
    "xz-utils": "LicenseRef-public-domain",
}

PREFACE = """\
Third-party software in {program}

Each component is listed with its licence, its source and the numbers of its texts, which follow the list.
The notices of Rust's standard library are in RUST-COPYRIGHT.html.

Where the GNU C Library is listed, it is used unmodified under the GNU Lesser General Public License, version 2.1
or later. You may change it and link this program with your version: install that, and run `make dist` in
Fairlead's source, which is under the Apache License 2.0. `{program} version` names the commit.
"""


def output(*command, cwd=TOP):
    return subprocess.check_output(command, cwd=cwd, text=True).strip()


def read(path):
    """A licence file, or the comment of a C header that has the licence."""
    text = path.read_text(errors="replace")
    if path.suffix == ".h":
        comments = re.findall(r"(?s:/\*.*?\*/)|(?://.*\n)+", text)
        text = next(comment for comment in comments if re.search("Redistribution|LevelDB Authors", comment))
    return text


def debian_package_of(file):
    """None if no package owns the file. dpkg may know it with or without /usr."""
    pattern = "*" + str(file.resolve()).removeprefix("/usr")
    found = subprocess.run(["dpkg-query", "--search", pattern], capture_output=True, text=True)
    # 1 means that nothing matches.
    if found.returncode == 1:
        return None
    found.check_returncode()
    return found.stdout.splitlines()[-1].split(":")[0]


def licences_of_crates(host):
    """cargo-about's report on the crates of both programs. It takes a minute, so it is kept while its inputs stay the same."""
    config = TOP / "packaging/about.toml"
    tree = output("cargo", "tree", "--locked", "--edges=normal", "--package=fairlead-cli")
    inputs = "\n".join([output("cargo", "about", "--version"), host, config.read_text(), tree])
    report = CACHE / "about" / f"{hashlib.sha256(inputs.encode()).hexdigest()}.json"
    if not report.exists():
        # With --frozen, it reads only the published crates, and none of their repositories.
        output("cargo", "fetch", "--locked", "--quiet")
        flags = ["--frozen", "--fail", "--format=json", f"--config={config}", f"--target={host}", "--manifest-path=cli/Cargo.toml"]
        report.parent.mkdir(parents=True, exist_ok=True)
        output("cargo", "about", "generate", *flags, f"--output-file={report}.partial")
        os.replace(f"{report}.partial", report)
    return json.loads(report.read_text())


def bill_of_crates(program):
    # The tool writes beside each manifest, so it gets a copy of the tree.
    with tempfile.TemporaryDirectory() as scratch:
        tree = Path(scratch).resolve() / "tree"
        shutil.copytree(TOP, tree, symlinks=True, ignore=shutil.ignore_patterns(".git", "bin", "target", "fixtures", "corpus"))
        flags = ["--quiet", "--format=json", "--spec-version=1.5", "--describe=binaries", "--no-build-deps"]
        output("cargo", "cyclonedx", *flags, cwd=tree)
        text = (tree / PACKAGES[program] / f"{program}_bin.cdx.json").read_text()
    return json.loads(text.replace(tree.as_uri(), "file://."))


def only_linked(bill):
    """The tool also lists macros, and what only tests or unused features need. `make dist` builds both packages at once."""
    packages = ["--package=fairlead-cli", "--package=fairlead-store-cli"]
    tree = output("cargo", "tree", "--locked", "--edges=normal,no-proc-macro", "--prefix=none", *packages)
    crates = set(re.findall(r"^(\S+) v(\S+)", tree, re.M))
    built = {it["bom-ref"] for it in bill["components"] if (it["name"], it["version"]) in crates}
    edges = {node["ref"]: sorted(built.intersection(node.get("dependsOn", []))) for node in bill["dependencies"]}
    linked = [bill["metadata"]["component"]["bom-ref"]]
    for ref in linked:
        linked += [used for used in edges[ref] if used not in linked]
    components = [it for it in bill["components"] if it["bom-ref"] in linked]
    # Under its binary's name, a scanner would take the store for etcd 0.x.
    bill["metadata"]["component"]["name"] = bill["metadata"]["component"]["name"].replace("etcd", "fairlead-store")
    return bill | {"components": components, "dependencies": [{"ref": ref, "dependsOn": edges[ref]} for ref in linked]}


class Notices:
    def __init__(self, program, about):
        self.program, self.about = program, about
        self.bill = only_linked(bill_of_crates(program))
        self.rust_docs = Path(output("rustc", "--print", "sysroot")) / "share/doc/rust"
        self.entries, self.numbers = [], {}

    def add_entry(self, title, licence, source, texts):
        numbers = sorted({self.numbers.setdefault(text.strip("\n"), len(self.numbers) + 1) for text in texts})
        cited = " ".join(f"[{number}]" for number in numbers)
        self.entries.append(f"{title}\n    licence: {licence or 'see'} {cited}\n    source: {source}\n")

    def add_component(self, name, version, purl, licence, parent=None):
        component = {"type": "library", "bom-ref": purl, "name": name, "version": version, "purl": purl}
        self.bill["components"].append(component | ({"licenses": [{"expression": licence}]} if licence else {}))
        parent = (parent or self.bill["metadata"]["component"])["bom-ref"]
        node = next(node for node in self.bill["dependencies"] if node["ref"] == parent)
        node["dependsOn"].append(purl)
        self.bill["dependencies"].append({"ref": purl, "dependsOn": []})

    def texts_of(self, package):
        """Where cargo-about has identified no file, it gives the standard text, with a placeholder for the authors."""
        texts = [it["text"] for it in self.about["licenses"] if any(use["crate"]["id"] == package["id"] for use in it["used_by"])]
        if not texts:
            sys.exit(f"notices: cargo-about has no licence text for {package['name']}: clarify it in packaging/about.toml")
        return [text.replace("<year> <copyright holders>", "the authors of each component that cites this text") for text in texts]

    def add_crate(self, component, package):
        name, version, directory = package["name"], package["version"], Path(package["manifest_path"]).parent
        if package["links"] and name not in BUNDLED:
            sys.exit(f"notices: {name} links a native library: add it to BUNDLED in dev/scripts/notices.py")
        bundled = BUNDLED.get(name)
        paths = sorted(path for path in directory.glob("*" if bundled else "**/*") if LICENCE_FILE.match(path.name))
        files = [path for path in paths if path.is_file() and path.relative_to(directory).parts[0] not in NOT_LINKED]
        texts = self.texts_of(package) + [read(file) for file in files]
        licence = next(it["license"] for it in self.about["crates"] if it["package"]["id"] == package["id"])
        component["licenses"] = [{"expression": licence}]
        title = f"{name} {version}" + (f", by {component['author']}" if component.get("author") else "")
        self.add_entry(title, licence, package["repository"] or component["purl"], texts)
        if bundled:
            repository, licence, files = bundled
            library, version = repository.split("/")[1], re.search(r"\d+\.\d+\.\d+$", version)[0]
            self.add_component(library, version, f"pkg:github/{repository}@v{version}", licence, component)
            source = f"https://github.com/{repository}"
            self.add_entry(f"{library} {version}, in {name}", licence, source, [read(directory / file) for file in files])

    def add_files(self, files):
        owners = {file: debian_package_of(file) for file in files}
        for name in sorted(set(filter(None, owners.values()))):
            self.add_debian_package(name)
        unowned = [file for file, owner in owners.items() if not owner]
        for file in unowned:
            if not file.name.startswith(("libstdc++", "libgcc")):
                sys.exit(f"notices: no Debian package owns {file}, so its licence is unknown")
        if unowned:
            self.add_gcc_libraries()

    def add_gcc_libraries(self):
        """Those of a compiler that is not Debian's."""
        version, licence = output(os.environ.get("CXX", "c++"), "-dumpfullversion"), SYSTEM_LICENCES["gcc"]
        texts = [read(self.rust_docs / f"licenses/{name}.txt") for name in licence.split(" WITH ")]
        self.add_component("gcc", version, f"pkg:generic/gcc@{version}", licence)
        title = f"libstdc++ and libgcc of GCC {version}, Copyright Free Software Foundation, Inc."
        self.add_entry(title, licence, f"https://ftp.gnu.org/gnu/gcc/gcc-{version}/", texts)

    def add_debian_package(self, name):
        fields = "${Version} ${source:Package} ${source:Version}\n"
        version, source, source_version = output("dpkg-query", "--show", "--showformat", fields, name).split()[:3]
        system = platform.freedesktop_os_release()
        licence = SYSTEM_LICENCES.get(re.sub(r"-\d+$", "", source))
        distro = f"{system['ID']}-{system.get('VERSION_ID', 'unstable')}"
        purl = f"pkg:deb/{system['ID']}/{quote(name)}@{quote(version)}?distro={distro}&upstream={quote(source)}"
        self.add_component(name, version, purl, licence)
        notice = Path("/usr/share/doc", name, "copyright")
        cited = map(Path, sorted(set(re.findall(r"/usr/share/common-licenses/[\w.-]*\w", read(notice)))))
        where = f"apt-get source {source}={source_version}, on {system['PRETTY_NAME']}"
        self.add_entry(f"{name} {version}", licence, where, map(read, [notice, *filter(Path.exists, cited)]))
        if name == "etcd-client":
            self.add_go_libraries(name, purl, system, distro)

    def add_go_libraries(self, package, parent, system, distro):
        """A Go program contains its libraries. Debian names their source packages, whose notices are not installed with it."""
        built_using = output("dpkg-query", "--show", "--showformat", "${Built-Using}, ${Static-Built-Using}", package)
        for name, version in sorted(set(re.findall(r"(\S+) \(= (\S+)\)", built_using))):
            purl = f"pkg:deb/{system['ID']}/{quote(name)}@{quote(version)}?arch=source&distro={distro}"
            self.add_component(name, version, purl, None, {"bom-ref": parent})
            where = f"apt-get source {name}={version}, on {system['PRETTY_NAME']}"
            self.add_entry(f"{name} {version}, in {package}", "see debian/copyright in its source", where, [])

    def write(self, directory):
        directory.mkdir(parents=True, exist_ok=True)
        texts = [f"{'=' * 40} [{number}]\n\n{text}\n" for text, number in self.numbers.items()]
        (directory / "THIRD-PARTY-LICENSES").write_text("\n".join([PREFACE.format(program=self.program), *self.entries, *texts]))
        (directory / "sbom.cdx.json").write_text(json.dumps(self.bill, indent=2) + "\n")
        shutil.copyfile(self.rust_docs / "COPYRIGHT-library.html", directory / "RUST-COPYRIGHT.html")


def main(program, directory, *files):
    os.environ["PATH"] = f"{CACHE}/tools/bin:{os.environ['PATH']}"
    for tool in "cargo-cyclonedx", "cargo-about":
        if not shutil.which(tool):
            sys.exit(f"notices: {tool} is missing: run dev/scripts/setup.sh dist")
    host, rust = output("rustc", "--print", "host-tuple"), output("rustc", "--version").split()[1]
    metadata = json.loads(output("cargo", "metadata", "--locked", "--format-version=1", f"--filter-platform={host}"))
    packages = {package["id"]: package for package in metadata["packages"]}
    notices = Notices(program, licences_of_crates(host))
    for component in list(notices.bill["components"]):
        if not component["bom-ref"].startswith("path+"):
            notices.add_crate(component, packages[component["bom-ref"]])
    for name, repository in API_DEFINITIONS.items():
        title, text = f"API definitions of {name}, Copyright The {name} Authors", read(notices.rust_docs / "licenses/Apache-2.0.txt")
        notices.add_entry(title, "Apache-2.0", f"https://github.com/{repository}", [text])
    notices.add_component("rust-std", rust, f"pkg:github/rust-lang/rust@{rust}#library", "MIT OR Apache-2.0")
    notices.add_files(map(Path, files))
    notices.write(Path(directory))


if __name__ == "__main__":
    if len(sys.argv) < 3 or sys.argv[1] not in PACKAGES:
        sys.exit(__doc__.splitlines()[-1])
    try:
        main(*sys.argv[1:])
    except (OSError, subprocess.CalledProcessError) as error:
        sys.exit(f"notices: {error}")
