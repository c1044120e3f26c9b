#!/usr/bin/env bash
# The RUSTC_WRAPPER of portable builds. It links `etcd` statically, and `fairlead` with only glibc 2.34 and libseccomp as shared
# libraries. Every other crate is compiled as without it.
#
# RUSTFLAGS would compile every crate again for each binary, and `cargo rustc` selects one package, whereas dev/scripts/pgo.sh needs
# both at once. Cargo does not notice a wrapper, so the caller must keep these binaries apart by a profile or a flag.
set -euo pipefail
readonly wrapper=${0%/*}/rustc-wrapper.sh
[[ ${CARGO_BIN_NAME-} =~ ^(etcd|fairlead)$ ]] || exec "$wrapper" "$@"

libraries=$(mktemp -d)
trap 'rm -rf "$libraries"' EXIT

# Makes the linker find the archive $2 where a crate asks for the shared library $1.
substitute() {
    local archive
    archive=$("${CXX:-c++}" -print-file-name="$2")
    [ -f "$archive" ] || { echo "a portable build needs $2, which the C++ compiler cannot find" >&2 && exit 1; }
    ln -s "$archive" "$libraries/lib$1.a"
}

substitute stdc++ libstdc++.a
flags=(-L "native=$libraries" "-Clink-arg=$libraries/glibc.o")
if [ "$CARGO_BIN_NAME" = etcd ]; then
    source=static-glibc.c
    flags+=(-Ctarget-feature=+crt-static -Clink-arg=-Wl,--wrap=dlsym)
else
    source=glibc-2.34.c
    substitute gcc_s libgcc_eh.a
fi
# C23, by the name that GCC 12 knows too.
"${CC:-cc}" -std=c2x -O2 -Wall -fPIE -c "$(dirname "$0")/../../packaging/link/$source" -o "$libraries/glibc.o"
# First, because a build script may have added the system's library directory.
"$wrapper" "$1" "${flags[@]}" "${@:2}"
