#!/usr/bin/env bash
# Runs the long proofs (or those named) on the release build and keeps what they print under docs/proof, a file each that
# names the commit they ran on.
#
# Most are the tests of `make test`, told by FAIRLEAD_PROOF=1 to do all their rounds (CAPACITY_KEYS: the upper size of
# `capacity`, 10 million by default); `chaos`, `control` and `soak` are runs
# of `fairlead chaos` (CHAOS_SEEDS, CHAOS_JOBS, CHAOS_SOAK: how many, how many at once, how long), whose histories lie in
# target/chaos; `performance` and `apiserver` are `fairlead bench`, whose tables go into docs/performance.md (BENCH_ARGS reaches it, say to name another
# etcd; KUBE_APISERVER is a real kube-apiserver to stand beside ours, which is measured alone where none is named); `upstream` takes the folder of
# Kubernetes' own programs from FAIRLEAD_KUBERNETES_BIN. Refuses a tree with changes: results of something that is in no commit prove nothing. A proof that
# fails keeps its last good file.
set -euo pipefail
cd "$(dirname "$0")/.."

[ -z "$(git status --porcelain -- . ':!docs/proof' ':!docs/performance.md' ':!docs/reliability.md')" ] || {
    echo "proof: commit first; results are kept by their commit" >&2
    exit 1
}
commit=$(git rev-parse --short=12 HEAD)
export FAIRLEAD_PROOF=1 FAIRLEAD_BIN=$PWD/bin/fairlead RUST_BACKTRACE=0
mkdir -p docs/proof

# Puts a file between a page's marks of a name, in place of what stands there.
between() {
    local file=$1 name=$2 page=$3
    sed -i -e "/<!-- $name: begin -->/r $file" -e "/<!-- $name: begin -->/,/<!-- $name: end -->/{/<!--/!d}" "$page"
}

# `fairlead bench` with these arguments, and its table between the marks of that name in docs/performance.md.
bench() {
    local mark=$1 table
    shift
    table=$(mktemp)
    # shellcheck disable=SC2086 # arguments, separated by spaces
    if "$FAIRLEAD_BIN" bench "$@" --markdown "$table" ${BENCH_ARGS:-}; then
        { printf 'Commit %s, %s.\n\n' "$commit" "$(date -u +%Y-%m-%d)"; cat "$table"; } >"$table.new"
        between "$table.new" "$mark" docs/performance.md
        rm -f "$table" "$table.new"
    else
        rm -f "$table"
        return 1
    fi
}

# A profile of `fairlead chaos` with seeds 1 to CHAOS_SEEDS, in CHAOS_JOBS processes: a run waits more than it computes. What each
# says comes in the order of seeds; fails where one does.
seeds() {
    local profile=$1 count=${CHAOS_SEEDS:-20} jobs=${CHAOS_JOBS:-4} folder status=0 job
    local -a pids=()
    folder=$(mktemp -d)
    for ((job = 0; job < jobs; job++)); do
        local first=$((count * job / jobs + 1)) last=$((count * (job + 1) / jobs))
        [ "$last" -ge "$first" ] || continue
        "$FAIRLEAD_BIN" chaos run "$profile" --out "target/chaos/$profile-$first" \
            --seed "$first" --seeds "$((last - first + 1))" >"$folder/$job" 2>&1 &
        pids+=($!)
    done
    for job in "${pids[@]}"; do wait "$job" || status=1; done
    cat "$folder"/*
    rm -rf "$folder"
    return "$status"
}

# What docs/reliability.md shows of a proof's words: the times of a fail-over as a table, the last line of a soak.
quote() {
    local proof=$1 said=$2 shown
    shown=$(mktemp)
    case $proof in
    failover)
        printf '| leader | target | median gap | longest | after the heal, longest |\n|---|---|---:|---:|---:|\n' >"$shown"
        sed -n 's/.*failover \(etcd\|fairlead\) /\1 /p' "$said" |
            awk '{ printf "| %s | %s | %s | %s | %s |\n", tolower($2), $1, $5, $7, $NF }' | sort >>"$shown"
        ;;
    soak) grep ' soak of ' "$said" | tail -n 1 | sed 's/^ *//; s/  */ /g' >"$shown" ;;
    *) rm "$shown" && return ;;
    esac
    between "$shown" "$proof" docs/reliability.md
    rm "$shown"
}

# Simulated clusters in a release build: three times as many a minute, at the price of one more build. Takes the tests' name.
simulated() {
    cargo test --release --locked --package fairlead-chaos-tests --features failpoints --test simulation \
        -- "$1" --nocapture 2>/dev/null | grep -E '^(simulation|test |    )'
}

# What a test of that name says.
tests() {
    cargo test --workspace --features failpoints --locked --test "$1" -- --nocapture --test-threads 1 2>/dev/null |
        grep -E "^($1|test )"
}

# Prints what a proof has to say; its status is the proof's.
say() {
    local -a chaos=("$FAIRLEAD_BIN" chaos run --out "target/chaos/$1")
    case $1 in
    # Not `set -e`'s doing: it is off where a status is asked for.
    chaos) seeds smoke && seeds pr && "${chaos[@]}" operator && "${chaos[@]}" rest ;;
    checkers) cargo run --release --locked --package fairlead-chaos-tests --example history -- time 100000 2>/dev/null ;;
    control) "${chaos[@]}" control --target etcd && "${chaos[@]}" control --target etcd-3.5.1 ;;
    fuzz) scripts/fuzz.sh api_json api_yaml api_protobuf api_words patch apply kinds cel crd request certificate connection ;;
    performance) bench performance ;;
    apiserver) bench apiserver --target kube ${KUBE_APISERVER:+--target "kube=$KUBE_APISERVER"} ;;
    simulation) simulated every_seed ;;
    planted) simulated planted ;;
    soak) "${chaos[@]}" soak --for "${CHAOS_SOAK:-1h}" ;;
    # Without the programs its tests pass, and prove nothing.
    upstream) "${FAIRLEAD_KUBERNETES_BIN:?names no folder}/kube-apiserver" --version && tests upstream ;;
    *) tests "$1" ;;
    esac
}

proofs=("$@")
if [ ${#proofs[@]} = 0 ]; then
    proofs=(durability power failover simulation planted capacity informers checkers fuzz performance apiserver chaos control soak)
    [ -z "${FAIRLEAD_KUBERNETES_BIN:-}" ] || proofs+=(upstream)
fi
status=0

for proof in "${proofs[@]}"; do
    printf '== %s\n' "$proof"
    said=$(mktemp)
    {
        printf 'commit %s, release build, %s, %s\n' "$commit" "$(date -u +%Y-%m-%d)" "$(uname -srm)"
        printf '%s cores shared with other work, %s, %s\n\n' "$(nproc)" "$(rustc --version)" "$(etcd --version | head -n 1)"
    } >"$said"
    if say "$proof" | tee -a "$said" >&2; then
        install -m 644 "$said" "docs/proof/$proof.txt"
        quote "$proof" "$said"
    else
        printf 'proof: %s FAILED\n' "$proof" >&2
        rm -f "$said"
        status=1
    fi
done
exit "$status"
