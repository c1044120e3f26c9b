#!/usr/bin/env bash
# Builds fairlead with profile-guided optimization. `make pgo` and `make dist` run it.
#
# Usage: dev/scripts/pgo.sh [instrument] [train] [optimize]   (default: all three)
# LLVM_PROFDATA names an llvm-profdata of rustc's LLVM version; without it, rustup installs one.
# The result is bin/fairlead. With PGO_PROFILE=dist it is fairlead and the store-only etcd, in $CARGO_TARGET_DIR/pgo/dist.
set -euo pipefail
cd "$(dirname "$0")/../.."

# They would replace the flags below.
unset RUSTFLAGS CARGO_ENCODED_RUSTFLAGS
host=$(rustc --print host-tuple)
readonly host work=$CARGO_TARGET_DIR/pgo profile=${PGO_PROFILE:-release}
# Both builds select the same packages: features are part of the names by which the profile finds functions.
packages=(--package fairlead-cli) binaries=(--bin fairlead)
[ "$profile" != dist ] || packages+=(--package fairlead-store-cli)

# Installs the binary as $1, built with the other arguments as rustc's flags. Naming the target keeps them off build scripts.
# Values are not profiled, because those of a killed process would be lost.
build() {
    local flags
    flags=$(printf "'%s'," -Cllvm-args=-disable-vp "${@:2}")
    cargo build --profile "$profile" --locked --target "$host" --config "build.rustflags=[$flags]" "${packages[@]}" "${binaries[@]}"
    install -D -m 755 "$CARGO_TARGET_DIR/$host/$profile/fairlead" "$1"
}

instrument() {
    build "$work/fairlead" "-Cprofile-generate=$work/raw" -Cllvm-args=-runtime-counter-relocation
}

# The benchmarks kill their servers, so all processes count in one mapped file (%c).
train() {
    local -x LLVM_PROFILE_FILE=$work/raw/%c%m.profraw
    local -a brief=(--repetitions 1 --seconds 1 --keys 3000)
    rm -rf "$work/raw" "$work"/*.profdata
    "$work/fairlead" bench envelope --nodes 100 --small-nodes 0
    "$work/fairlead" bench --target fairlead "${brief[@]}" --only put-1,put-64,get-1,get-64,txn-64,range,watch,keep-alive,kube-mix
    "$work/fairlead" bench --target kube "${brief[@]}"
    # Sparse, so that code that has not run is compiled as usual, and not as cold.
    "$LLVM_PROFDATA" merge --sparse --output "$work/merged" "$work/raw"
    # Cargo rebuilds when the file's name changes.
    mv "$work/merged" "$work/$(sha256sum <"$work/merged" | cut -c-16).profdata"
}

optimize() {
    local profiles=("$work"/*.profdata)
    if [ "$profile" = dist ]; then
        binaries+=(--bin etcd)
        build "$work/dist/fairlead" "-Cprofile-use=${profiles[0]}"
        install -m 755 "$CARGO_TARGET_DIR/$host/dist/etcd" "$work/dist"
    else
        build bin/fairlead "-Cprofile-use=${profiles[0]}"
        ln -sfn fairlead bin/etcd
    fi
}

LLVM_PROFDATA=$(dev/scripts/llvm-profdata.sh)
[ $# -gt 0 ] || set -- instrument train optimize
for step; do
    case $step in
    instrument | train | optimize) "$step" ;;
    *) echo "pgo: unknown step $step" >&2 && exit 2 ;;
    esac
done
