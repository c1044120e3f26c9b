#!/usr/bin/env bash
# Cargo's rustc wrapper in this tree (.cargo/config.toml). FAIRLEAD_RUSTC_WRAPPER is the user's own wrapper, if any.
arguments=()

# FAIRLEAD_BUILD_ONCE drops the test harnesses' incremental state. The store's is kept: without it, a rebuild takes minutes.
[[ ${CARGO_CRATE_NAME-} != fairlead_store ]] || unset FAIRLEAD_BUILD_ONCE

# Cargo gives a crate's unit tests the profile of its library. For the optimized libraries that costs more time than the tests gain.
# CEL's tests bound its use of the stack, which depends on the optimization that every build gives it.
if [[ " $* " == *' --test '* && ${CARGO_CRATE_NAME-} != fairlead_cel ]]; then
    while (($#)); do
        if [[ $1 == -C && ($2 == opt-level=1 || ($2 == incremental=* && -n ${FAIRLEAD_BUILD_ONCE-})) ]]; then
            shift
        else
            arguments+=("$1")
        fi
        shift
    done
fi
arguments+=("$@")

# RUSTFLAGS replaces the flags of .cargo/config.toml, and the simulations need this one.
[[ " ${arguments[*]} " == *' tokio_unstable '* ]] || arguments+=(--cfg tokio_unstable)

# Panic messages name source files. Those of libraries, of generated code and of Rust itself must not tell where this machine keeps them.
if [[ -n ${CARGO_CRATE_NAME-} ]]; then
    arguments+=(--remap-path-scope=object "--remap-path-prefix=${RUSTUP_HOME:-$HOME/.rustup}=/rustup")
    for registry in "${CARGO_HOME:-$HOME/.cargo}"/registry/src/*; do arguments+=("--remap-path-prefix=$registry=/crates"); done
    [[ -z ${OUT_DIR-} ]] || arguments+=("--remap-path-prefix=$OUT_DIR=/generated/$CARGO_PKG_NAME")
fi

if [[ ${CARGO_PKG_NAME-} == librocksdb-sys && ${FAIRLEAD_ROCKSDB_VERSION:-$CARGO_PKG_VERSION} != "$CARGO_PKG_VERSION" ]]; then
    echo "error: .cargo/local.toml names RocksDB $FAIRLEAD_ROCKSDB_VERSION, but Cargo.lock has $CARGO_PKG_VERSION: run make setup" >&2
    exit 1
fi
exec ${FAIRLEAD_RUSTC_WRAPPER:+"$FAIRLEAD_RUSTC_WRAPPER"} "${arguments[@]}"
