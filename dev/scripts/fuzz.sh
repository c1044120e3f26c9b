#!/usr/bin/env bash
# Runs each fuzz target (or those named) for FUZZ_SECONDS of CPU time, and fails if one has a finding.
#
# Needs Linux; installs cargo-fuzz beside the target folder if it is not there. Corpora are kept there too, so
# each run goes on where the last one ended; dev/fuzz/seeds.py gives the first inputs. FUZZ_JOBS (1) targets run at once.
# A finding is left in dev/fuzz/artifacts/<target>/; replay it with
#   cargo fuzz run --fuzz-dir dev/fuzz --sanitizer none --all-features <target> dev/fuzz/artifacts/<target>/<file>
# No sanitizer: our code is safe Rust, and speed finds more. So the stable toolchain suffices.
set -euo pipefail
cd "$(dirname "$0")/../.."

readonly cache=${XDG_CACHE_HOME:-$HOME/.cache}/fairlead
readonly seconds=${FUZZ_SECONDS:-600}

[[ $seconds =~ ^[1-9][0-9]*$ ]] || {
    echo "fuzz: FUZZ_SECONDS must be a positive number of seconds" >&2
    exit 1
}
export PATH=$PATH:$cache/tools/bin
command -v cargo-fuzz >/dev/null 2>&1 ||
    CARGO_TARGET_DIR=$cache/tools-target cargo install --quiet --locked --root "$cache/tools" cargo-fuzz@0.13.2

readonly tests_target=${CARGO_TARGET_DIR:-}
export CARGO_TARGET_DIR=$cache/fuzz-target
# Nothing of RocksDB is watched here, for it is C++.
. dev/scripts/rocksdb.sh "${tests_target:-$cache/target}"
# cargo-fuzz sets RUSTFLAGS, which hides those of .cargo/config.toml.
export RUSTFLAGS='--cfg tokio_unstable' RUST_BACKTRACE=0

readonly built=$CARGO_TARGET_DIR/$(rustc --print host-tuple)/release

build() {
    local feature
    feature=$(sed -n "/^name = \"$1\"/{n;s/^required-features = \[\"\(.*\)\"\]/\1/p}" dev/fuzz/Cargo.toml)
    cargo fuzz build --fuzz-dir dev/fuzz --sanitizer none --codegen-units 16 ${feature:+--features "$feature"} "$1"
}

# Runs a fuzzer until it has used its CPU time, and prints that time. libFuzzer's own limit counts wall time, which gives a
# target less on a busy machine.
for_cpu_seconds() {
    local ticks used=0
    local -a stat
    ticks=$(getconf CLK_TCK)
    "$@" &
    local pid=$!
    while ((used < seconds)) && sleep 1 && { read -ra stat <"/proc/$pid/stat"; } 2>/dev/null; do
        used=$(((stat[13] + stat[14]) / ticks))
    done
    # libFuzzer finishes its current input, and exits with 0.
    ((used < seconds)) || kill -USR1 "$pid"
    wait "$pid" && ((used >= seconds)) && echo "CPU $used"
}

# One line for a target that finds nothing; else the end of what it said.
run() {
    local target=$1 corpus=$cache/corpus/$1 said
    mkdir -p "$corpus" "dev/fuzz/artifacts/$target"
    python3 dev/fuzz/seeds.py "$target" "$corpus" || return
    if said=$(for_cpu_seconds "$built/$target" "$corpus" -artifact_prefix="dev/fuzz/artifacts/$target/" \
        -print_final_stats=1 -entropic_scale_per_exec_time=1 -timeout=10 -rss_limit_mb=2048 2>&1); then
        awk -v target="$target" \
            '$3 == "cov:" { edges = $4 } $1 == "stat::number_of_executed_units:" { runs = $2 } $1 == "CPU" { cpu = $2 } END {
                printf "fuzz: %-18s %d s of CPU, %10d runs, %5d edges, no finding\n", target, cpu, runs, edges }' <<<"$said"
    else
        grep -avE '^#[0-9]|NEW_FUNC' <<<"$said" | tail -n 20 >&2
        printf 'fuzz: %s has a finding, see dev/fuzz/artifacts/%s\n' "$target" "$target" >&2
        return 1
    fi
}

targets=("$@")
for target; do build "$target"; done
if [ $# = 0 ]; then
    # One build, so that no dependency is compiled for several sets of features.
    cargo fuzz build --fuzz-dir dev/fuzz --sanitizer none --codegen-units 16 --all-features
    mapfile -t targets < <(cargo fuzz list)
fi
export cache seconds built
export -f for_cpu_seconds run
printf '%s\n' "${targets[@]}" | xargs -P "${FUZZ_JOBS:-1}" -I{} bash -c 'run {}'
