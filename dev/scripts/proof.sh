#!/usr/bin/env bash
# Without arguments, renews the results of docs/reliability.md within a time limit: see dev/scripts/results. With names, runs those long
# tests at their full length. docs/develop/testing.md lists the names and the variables.
#
# Programs, output, benchmark tables and chaos histories go to PROOF_DIR, by default a directory per commit in the user's cache.
# Most runs are tests of `make test`, which FAIRLEAD_PROOF=1 makes run all their rounds.
set -euo pipefail
cd "$(dirname "$0")/../.."

readonly dev=(--workspace --locked)
# Documents may change, so that a run can be resumed after it has written its page, and so may what belongs to `make performance`.
readonly code=(-- . ':!*.md' ':!docs/images' ':!dev/scripts/performance')

fail() {
    printf 'proof: %s\n' "$*" >&2
    exit 1
}

# Copies a program into PROOF_DIR under a name, where later builds leave it alone.
keep() { install -D "$1" "$PROOF_DIR/bin/$2.partial" && mv "$PROOF_DIR/bin/$2"{.partial,}; }

check_build() {
    local built
    built=$("$1" version -o json | sed -n 's/.*"commit": "\(.*\)".*/\1/p')
    [[ $built =~ ^[0-9a-f]+$ ]] && git diff --quiet "$built" "$commit" "${code[@]}" ||
        fail "$1 is not a build of $commit, but of ${built:-an unknown commit}"
}

release_build() {
    if [ ! -e "$FAIRLEAD_BIN" ]; then
        if [ -z "${FROM:-}" ]; then
            [ -z "$(git status --porcelain)" ] || fail "commit the changed documents first, or the build is marked as dirty"
            make --no-print-directory build
        fi
        check_build "${FROM:-bin/fairlead}"
        keep "${FROM:-bin/fairlead}" fairlead
    fi
    check_build "$FAIRLEAD_BIN"
}

# Tests, simulations and planted bugs: each program's root file, and cargo's selection. These are the units of `make test`, so that
# after it only the example is compiled.
declare -rA programs=(
    [cluster-tests]='store/cli/tests/cluster/main.rs --test=cluster'
    [cli-tests]='e2e/main.rs --test=integration'
    [simulation-tests]='chaos-tests/tests/simulation/main.rs --test=simulation'
    [mutation-tests]='chaos-tests/plane/run/src/lib.rs --tests'
    [history]='chaos-tests/examples/history.rs --example=history'
    [fairlead-dev]='cli/src/main.rs --bin=fairlead'
    [fairlead-plane-sim]='chaos-tests/plane/sim/src/main.rs --bin=fairlead-plane-sim'
)

development_build() {
    local executable
    [ ! -e "$PROOF_DIR/bin/$1" ] || return 0
    executable=$(FAIRLEAD_BUILD_ONCE=1 \
        cargo build "${dev[@]}" --test=tidy "${programs[$1]#* }" --message-format=json-render-diagnostics |
        jq -r --arg root "$(pwd -P)/${programs[$1]% *}" 'select(.target.src_path == $root).executable // empty') &&
        keep "$executable" "$1"
}

# Runs one of `programs` in the directory of its crate, as cargo would.
program() (
    development_build "$1" && cd "$(sed -E 's,/(src|tests|examples)/.*,,' <<<"${programs[$1]}")" &&
        CARGO_MANIFEST_DIR=$PWD exec "$PROOF_DIR/bin/$1" "${@:2}"
)

# tests PROGRAM FILTER: runs tests one at a time.
tests() { program "$1" --nocapture --test-threads 1 "$2"; }

# Runs `fairlead bench` with the arguments after the first, which names the Markdown table.
bench() {
    # shellcheck disable=SC2086 # arguments, separated by spaces
    "$FAIRLEAD_BIN" bench "${@:2}" --markdown "$out/$1.md" ${BENCH_ARGS:-}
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
        "$FAIRLEAD_BIN" chaos run "$profile" --out "$out/chaos/$profile-$first" \
            --seed "$first" --seeds "$((last - first + 1))" >"$folder/$job" 2>&1 &
        pids+=($!)
    done
    for job in "${pids[@]}"; do wait "$job" || status=1; done
    cat "$folder"/*
    rm -rf "$folder"
    return "$status"
}

# simulate SEEDS [ARGUMENT...]: the control plane's simulation.
simulate() {
    program fairlead-plane-sim --jobs "$(nproc)" --out "$out/simulation" --seed "${SIMULATION_SEED:-1}" --seeds "${SIMULATION_SEEDS:-$1}" "${@:2}"
}

federation_planted() {
    local row scenario bug guarantee seed
    for row in federation:{drift-ignored:members-converge,absence-deletes:deletions-are-ordered}:1 \
        federation:{restore-ignored:restored-hub-deletes-nothing,permit-outlives-lease:at-most-one}:1 \
        federation-edits:{reuse-destroys:claims-are-kept:5,override-destroys:claims-are-kept:4,ready-is-gated:status-is-in-force:22}; do
        IFS=: read -r scenario bug guarantee seed <<<"$row"
        grep "  $guarantee: " <(FAIRLEAD_PLANTED_FEDERATION=$bug program fairlead-plane-sim "$scenario" --seed "$seed" --out "$out/$bug") ||
            { echo "missed $bug" && return 1; }
        echo "found $bug"
    done
}

# Runs scenarios on RELEASE_BIN, the binary of commit 993ad326. Each has to find the bug that this release is known to have.
known_bugs() {
    local row log status=0
    for row in damaged-log:I-36 damaged-state:I-36 slow-syncs:I-38 dialling:I-38; do
        log=$out/known-${row%:*}.txt
        "$FAIRLEAD_BIN" chaos run "${row%:*}" --out "$out/chaos/incidents-control" \
            --target "release=${RELEASE_BIN:?names no binary}" >"$log" 2>&1
        grep -E "${row#*:}.*invalid" "$log" || { echo "${row%:*}: ${row#*:} was not violated; see $log" && status=1; }
    done
    return "$status"
}

# Runs scenarios on the development build, whose members inherit FAIRLEAD_PLANTED. Each has to find its bug within three seeds.
kernel_planted() {
    local row bug scenario guarantee seed log status=0
    for row in refusal-means-unsent:rejected-forward:I-11 restart-checkpoints-leases:rolling-renewals:I-45 \
        priority-ignores-links:preferred-cut-off:I-43; do
        IFS=: read -r bug scenario guarantee <<<"$row"
        log=$out/planted-$bug.txt
        for seed in 1 2 3; do
            FAIRLEAD_PLANTED=$bug FAIRLEAD_BIN=$PROOF_DIR/bin/fairlead-dev \
                program fairlead-dev chaos run "$scenario" --seed "$seed" --out "$out/$bug" >"$log" 2>&1
            if grep -E "$guarantee.*invalid" "$log"; then echo "found $bug" && continue 2; fi
        done
        echo "missed $bug; see $log" && status=1
    done
    return "$status"
}

# Runs tests one at a time. The first argument names their binary, and the others are filters.
serially() {
    cargo test "${dev[@]}" --no-fail-fast --test "$1" -- --nocapture --test-threads 1 "${@:2}" 2>/dev/null
}

# The real-time bounds that `make test` asserts only in simulated time. That of a failover is in `failover`.
bounds() {
    serially cluster terminate:: raft::a_follower_cut_off conformance::fairlead_answers_every_lease_row etcdctl::etcdctl_check_perf &&
        serially process a_lone_member_gets_ready_and_ends_in_time
}

# Prints what a proof has to say; its status is the proof's.
say() {
    local -a chaos=("$FAIRLEAD_BIN" chaos run --out "$out/chaos/$1")
    case $1 in
    # Not `set -e`'s doing: it is off where a status is asked for.
    chaos) seeds smoke && seeds pr && "${chaos[@]}" operator && "${chaos[@]}" rest ;;
    incidents) CHAOS_SEEDS=${CHAOS_SEEDS:-5} CHAOS_JOBS=${CHAOS_JOBS:-2} seeds incidents ;;
    incidents-control) known_bugs ;;
    sick-members) CHAOS_SEEDS=${CHAOS_SEEDS:-3} CHAOS_JOBS=${CHAOS_JOBS:-1} seeds sick-members ;;
    kernel-faults) CHAOS_SEEDS=${CHAOS_SEEDS:-3} CHAOS_JOBS=${CHAOS_JOBS:-1} seeds kernel-faults ;;
    kernel-planted) kernel_planted ;;
    sick-simulation) tests simulation-tests every_cell ;;
    lying-detector) tests simulation-tests lying_detector ;;
    hung-leader) e2e/suites/hung-leader.py "$FAIRLEAD_BIN" "$out/$1" ;;
    bounds) bounds ;;
    controller) e2e/suites/operator-proof.sh "$FAIRLEAD_BIN" "$out/controller" ;;
    extremes) cargo test "${dev[@]}" --lib -- extremes_test --nocapture 2>/dev/null | grep -E '^extremes' ;;
    archive-histories) cargo test "${dev[@]}" --lib -- archive::history_test --nocapture 2>/dev/null | grep -E '^archive histories' ;;
    mutation) tests mutation-tests no_mutant_of ;;
    # A skipped test prints no count of seeds.
    layers) serially conformance _layers_ | awk '{ print } /^layers: 500 seeds/ { ran = 1 } END { exit !ran }' ;;
    damage) serially process damage:: && serially integration damage::server:: ;;
    checkers) program history time 100000 ;;
    control) "${chaos[@]}" control --target etcd && "${chaos[@]}" control --target etcd-3.5.1 ;;
    fuzz) dev/scripts/fuzz.sh ;;
    performance) bench performance ;;
    apiserver) bench apiserver --target kube ${KUBE_APISERVER:+--target "kube=$KUBE_APISERVER"} ;;
    plane)
        "${chaos[@]}" listwatch --seeds 5 && "${chaos[@]}" election --seeds 5 && "${chaos[@]}" plane --seeds 5 &&
            "${chaos[@]}" containers && say 200-elections && say plane-soak
        ;;
    plane-soak) "${chaos[@]}" plane --for "${CHAOS_SOAK:-1h}" ;;
    200-elections) "${chaos[@]}" "$1" ;;
    archive | matrix | overload) CHAOS_SEEDS=${CHAOS_SEEDS:-3} CHAOS_JOBS=${CHAOS_JOBS:-1} seeds "$1" ;;
    plane-planted) FAIRLEAD_BIN=$PROOF_DIR/bin/fairlead-dev program fairlead-dev chaos planted --out "$out/$1" ;;
    plane-simulation) simulate 500 ${SIMULATION_WAVES:+--waves "$SIMULATION_WAVES"} ;;
    federation) federation_planted && say federation-faults && say federation-edits && "${chaos[@]}" federation --seeds 2 ;;
    federation-planted) federation_planted ;;
    federation-faults) simulate 200 federation ;;
    federation-edits) simulate 300 federation-edits ;;
    simulation) tests simulation-tests every_seed_keeps ;;
    planted) tests simulation-tests every_planted_bug ;;
    endurance) "${chaos[@]}" endurance --for "${CHAOS_ENDURANCE:-2h}" ;;
    soak) "${chaos[@]}" soak --for "${CHAOS_SOAK:-1h}" ;;
    durability | power | capacity) tests cluster-tests "$1::" ;;
    informers) tests cli-tests informers:: ;;
    failover) "${FAIRLEAD_ETCD_BIN:-etcd}" --version && tests cluster-tests failover::writes_go_on ;;
    upstream | differential)
        # Without the programs its tests pass, and prove nothing. 4 is the chaos suite's status for that.
        "$FAIRLEAD_KUBERNETES_BIN/kube-apiserver" --version || return 4
        tests cli-tests "$1::"
        ;;
    *) fail "there is no long run named $1: see docs/develop/testing.md" ;;
    esac
}

# A step of dev/scripts/results, which has the variables below already.
if [ "${1:-}" = --step ]; then
    out=$OUT
    say "$2" || exit
    exit
fi

[ -z "$(git status --porcelain "${code[@]}")" ] ||
    fail "the tree has uncommitted changes; commit them first, because results are labelled with their commit"
commit=$(git log -1 --format=%h --abbrev=12 "${code[@]}")
cache=${XDG_CACHE_HOME:-~/.cache}/fairlead
out=$(realpath -m "${PROOF_DIR:-$cache/proof/$commit}")
export PROOF_DIR=$out FAIRLEAD_PROOF=1 FAIRLEAD_BIN=$out/bin/fairlead RUST_BACKTRACE=0
export FAIRLEAD_KUBERNETES_BIN=${FAIRLEAD_KUBERNETES_BIN:-$cache/kubernetes/bin}
release_build

if [ $# = 0 ]; then
    for name in "${!programs[@]}"; do development_build "$name"; done
    exec python3 -B dev/scripts/results/main.py "$out" "$commit"
fi

status=0
for proof; do
    printf '== %s\n' "$proof"
    log=$out/$proof.txt
    {
        printf 'commit %s, %s, %s\n' "$commit" "$(date -u +%Y-%m-%d)" "$(uname -srm)"
        printf '%s cores, %s, %s\n\n' "$(nproc)" "$(rustc --version)" "$(etcd --version | head -n 1)"
    } >"$log"
    if ! say "$proof" | tee -a "$log" >&2; then
        printf 'proof: %s FAILED\n' "$proof" | tee -a "$log" >&2
        status=1
    fi
done
printf 'proof: the results are in %s\n' "$out"
exit "$status"
