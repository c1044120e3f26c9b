#!/usr/bin/env bash
# Filters the output of `cargo test -- --show-output`: hides what passing tests print, and ends with the totals.
#
# libtest counts a test that returns early as passed. A test that lacks a program prints `skipped: REASON`; such tests are
# named here and counted apart.
set -euo pipefail

in_passed_output=false name='' passed=0 failed=0
declare -A skipped=()
failures=()

while IFS= read -r line; do
    case $line in
    successes:) in_passed_output=true ;;
    failures:) in_passed_output=false ;;
    'test '*' ... FAILED') failures+=("$line") ;;
    esac
    if [[ $line =~ ^test\ result:.*\ ([0-9]+)\ passed\;\ ([0-9]+)\ failed\; ]]; then
        in_passed_output=false
        passed=$((passed + BASH_REMATCH[1])) failed=$((failed + BASH_REMATCH[2]))
    fi
    if ! $in_passed_output; then
        printf '%s\n' "$line"
    elif [[ $line =~ ^----\ (.*)\ stdout\ ----$ ]]; then
        # The count so far tells tests of the same name in different binaries apart.
        name="$passed ${BASH_REMATCH[1]}"
    elif [[ $line =~ ^([a-z]+:\ )?skipped:\ (.*) ]]; then
        skipped[$name]=${BASH_REMATCH[2]}
    fi
done

echo
((${#failures[@]} == 0)) || printf '%s\n' "${failures[@]}"
for name in "${!skipped[@]}"; do printf 'skipped %s: %s\n' "${name#* }" "${skipped[$name]}"; done | sort
printf 'tests: %d passed, %d failed, %d skipped\n' $((passed - ${#skipped[@]})) "$failed" "${#skipped[@]}"
