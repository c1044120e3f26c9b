#!/usr/bin/env bash
# Runs rustfmt's check and clippy, tests included, and fails on a finding in a file that is newer than the first release.
#
# Findings in the files of lint-exempt.txt are counted but do not fail: those get no lint pass. The arguments go to cargo clippy.
set -euo pipefail
cd "$(dirname "$0")/../.."

output=$(mktemp)
trap 'rm -f "$output"' EXIT

# Runs a tool with its output in $output. Its exit status may be at most $1; a higher one means that it could not do its job.
run() {
    local status_max=$1 status=0
    shift
    "$@" >"$output" 2>&1 || status=$?
    if ((status > status_max)) || grep -q '^error' "$output"; then
        cat "$output" >&2
        exit 1
    fi
}

findings() {
    run 1 cargo fmt --all --check -- --files-with-diff
    sed -n "s,^$(pwd -P)/\(.*\.rs\)$,\1: not formatted; run make fix,p" "$output"
    # With denied lints capped, a finding in one crate does not stop the check of the crates that depend on it.
    run 0 cargo clippy --all-targets --message-format short --color never "$@" -- --cap-lints warn
    grep -E '^[^ :]+:[0-9]+:[0-9]+: warning' "$output" || true
}

echo "lint: running rustfmt and clippy"
findings "$@" | sort -u | awk -F: '
    FILENAME != "-" { released[$0]; next }
    { path = $1; while (sub(/[^\/]+\/\.\.\//, "", path)); }
    path in released { exempt++; next }
    { print; failed++ }
    END {
        printf "lint: %d findings in new files, %d in released files (exempt)\n", failed, exempt
        exit failed > 0
    }' dev/scripts/lint-exempt.txt -
