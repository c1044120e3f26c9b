#!/usr/bin/env bash
# Makes plain cargo and rust-analyzer use the target directory and the RocksDB of `make`, through .cargo/local.toml.
#
# That is a link into the target directory, so that cargo falls back to its defaults once the directory is deleted.
# Usage: dev/scripts/configure-cargo.sh TARGET_DIR
set -euo pipefail
cd "$(dirname "$0")/../.."

quoted() { printf '"%s"' "$(sed 's/[\\"]/\\&/g' <<<"$1")"; }

readonly link=.cargo/local.toml
# `make` itself works without the link: in a tree that cannot be written, and beside a file of the user's.
[ -w .cargo ] && { [ -L $link ] || [ ! -e $link ]; } || exit 0
# A library of the user's own is theirs to configure, and on other systems the crate builds one.
if [[ $(uname -s) != Linux || (-n ${ROCKSDB_LIB_DIR:-} && ! -e $ROCKSDB_LIB_DIR/cargo.toml) ]]; then
    rm -f $link
    exit 0
fi
library=$(dev/scripts/build-rocksdb.sh "$1")
version=$(grep -A1 '^name = "librocksdb-sys"$' Cargo.lock | sed -n 's/^version = //p')

cat >"$library/cargo.toml.$$" <<END
[build]
target-dir = $(quoted "$(realpath "$1")")

[env]
ROCKSDB_LIB_DIR = $(quoted "$library")
ROCKSDB_STATIC = "1"
FAIRLEAD_ROCKSDB_VERSION = $version
END
mv "$library/cargo.toml.$$" "$library/cargo.toml"
ln -sfn "$library/cargo.toml" $link
