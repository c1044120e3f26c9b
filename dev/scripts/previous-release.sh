#!/usr/bin/env bash
# Prints the path of the previous release's `fairlead`, which the upgrade tests run beside this tree's. Builds it on first use.
#
# It is what that release's `make build` gives. The build has a target directory of its own, where it cannot replace this tree's
# binaries, and only the binary is kept. An interrupted build resumes. FAIRLEAD_PREVIOUS_BIN names another binary.
# Usage: dev/scripts/previous-release.sh [--no-build]
set -euo pipefail
[ -z "${FAIRLEAD_PREVIOUS_BIN:-}" ] || exec realpath --canonicalize-existing "$FAIRLEAD_PREVIOUS_BIN"
cd "$(dirname "$0")/../.."

readonly version=0.6.0 commit=2220ecaf
readonly directory=${XDG_CACHE_HOME:-$HOME/.cache}/fairlead/releases/$version
readonly binary=$directory/fairlead work=$directory/build

build() {
    git cat-file -e "$commit^{commit}" 2>/dev/null || {
        echo "previous-release: this tree's Git history lacks $version ($commit): fetch it, or name that binary in FAIRLEAD_PREVIOUS_BIN" >&2
        exit 1
    }
    dev/scripts/setup.sh build
    dev/scripts/setup.sh previous-release
    echo "previous-release: building $version once, which takes as long as make build"
    mkdir -p "$work/source"
    git archive "$commit" | tar --extract --directory "$work/source"
    # That release does not link with GCC 16. The caller's settings are for this tree.
    env -u ROCKSDB_LIB_DIR -u ROCKSDB_STATIC -u MAKEFLAGS -u RUSTFLAGS CC=gcc-12 CXX=g++-12 CARGO_TARGET_DIR="$work/target" \
        make --no-print-directory --directory "$work/source" build
    mv "$work/source/bin/fairlead" "$binary"
    rm -rf "$work"
}

if [ "${1:-}" = --no-build ] && [ ! -x "$binary" ]; then
    echo "previous-release: $version is not built yet: run dev/scripts/previous-release.sh, or make test-all PARTS=upgrade" >&2
    exit 1
fi
mkdir -p "$directory"
exec 9>"$directory/lock"
flock 9
[ -x "$binary" ] || build >&2
echo "$binary"
