# Helpers of the scripts beside it, which run in an empty directory with the KUBECONFIG of `fairlead dev --clusters`.
set -Eeuo pipefail
here=$(dirname "${BASH_SOURCE[0]}")
trap 'jobs -p | xargs -r kill -KILL 2>/dev/null || true' EXIT

fail() {
    echo "FAILED: $*"
    federation status
    exit 1
}
federation() { "$FAIRLEAD_BIN" federation "$@"; }
member() { kubectl --context "fairlead-member-$1" "${@:2}"; }

# await PATTERN COMMAND...: waits until the command's output matches.
await() {
    local deadline=$((SECONDS + ${PATIENCE:-120})) output
    until output=$("${@:2}" 2>&1) || true; [[ $output =~ $1 ]]; do
        ((SECONDS < deadline)) || fail "${*:2}: expected $1, got: $output"
        sleep 1
    done
    echo "ok after $SECONDS s: $1"
}
expect() { PATIENCE=0 await "$@"; }

# policy KIND NAME SPEC
policy() {
    kubectl apply -f - <<END
apiVersion: federation.fairlead.io/v1alpha1
kind: $1Policy
metadata: {name: $2}
spec: {$3}
END
}
