#!/usr/bin/env bash
# Checks that `chaos run controller` gives true and repeatable verdicts on the example operator.
# Usage: operator-proof.sh FAIRLEAD OUT [ARGUMENTS OF `run controller`]
#
# In each of OPERATOR_ROUNDS rounds the correct operator passes every perturbation, and each planted mistake fails exactly
# the listed ones of those that its row tries. OPERATOR_CASES is a regular expression that selects rows.
set -euo pipefail
top=$(realpath "$(dirname "$0")/../..")
project=$top/chaos-tests/plane/subject/website
fairlead=$1 out=$(realpath -m "$2")
shift 2
mkdir -p "$out"
"$top/dev/scripts/go-build.sh" "$project/cmd" "$out/manager"
manager="'$out/manager' --health-probe-bind-address=127.0.0.1:\$CHAOS_PORT --webhook-port=\$CHAOS_WEBHOOK_PORT"

# The case, the perturbations to try (all if none), and those that fail.
cases='correct
lease-per-site crash:1:update
service-on-create crash:1:create crash:1:create:deployments:1
finalizer-first crash:5,error:5:delete crash:5:update:websites:1 error:5:delete:configmaps:1
delete-by-name stale:3,stale:5:delete stale:5:delete:configmaps:1
stale-owner stale:1 stale:1:create:configmaps:1 stale:1:create:deployments:1 stale:1:create:services:1
no-finalizer relist:5,unobserved:5 unobserved:5
missing-watch lag:services,lag:websites lag:services
blind-retry lost:1:create lost:1:create:services:1
ignored-conflict conflict:3,conflict:5 conflict:5:update:websites:1
error-as-absence error:5 error:5:get:configmaps:1
terminal-throttle throttle:3,throttle:5 throttle:5:delete:configmaps:1'
cases=$(grep -E "^(${OPERATOR_CASES:-})" <<<"$cases")

status=0
for round in $(seq "${OPERATOR_ROUNDS:-5}"); do
    while read -r name only expected; do
        case $name in
        correct) flags=--leader-elect ;;
        lease-per-site) flags=--lease-per-site ;;
        *) flags="--leader-elect --mistake=$name" ;;
        esac
        log=$out/$name-$round.txt start=$SECONDS
        # The output is checked instead of the status.
        "$fairlead" chaos run controller --subject "$manager $flags" --workload "$project/chaos.yaml" ${only:+--only "$only"} \
            --jobs "${CHAOS_JOBS:-4}" --out "$out/$name-$round" "$@" >"$log" 2>&1 </dev/null || true
        failed=$(awk '$1 == "FAILED" { print $2 }' "$log" | xargs)
        if summary=$(grep -E '^[0-9]+ passed, [0-9]+ failed, 0 inconclusive$' "$log") && [ "$failed" = "$expected" ]; then
            echo "round $round, $name: as expected: $summary, $((SECONDS - start)) s"
        else
            echo "round $round, $name: WRONG: [$failed] failed, expected [$expected] and nothing inconclusive; see $log"
            status=1
        fi
    done <<<"$cases"
done
exit "$status"
