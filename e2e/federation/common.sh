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

# object API-VERSION KIND METADATA FIELDS [KUBECTL...]: applies it, by default to the hub.
object() {
    (($# > 4)) || set -- "$@" kubectl
    "${@:5}" apply --validate=false -f - <<<"---"$'\n'"{apiVersion: $1, kind: $2, metadata: {name: $3}, $4}"
}
claim_spec() { echo "storageClassName: static, accessModes: [ReadWriteOnce], resources: {requests: {storage: ${1:-1Mi}}}"; }
# volumes COUNT KUBECTL...
volumes() {
    for n in $(seq "$1"); do
        echo "---"$'\n'"{apiVersion: v1, kind: PersistentVolume, metadata: {name: v$n}, spec: {storageClassName: static,
            accessModes: [ReadWriteOnce], capacity: {storage: 2Mi}, hostPath: {path: $PWD}}}"
    done | "${@:2}" create -f -
}
# stateful_set FIELDS [SIZE] [IMAGE]: `db`, whose claims go with its replicas.
stateful_set() {
    object apps/v1 StatefulSet db "spec: {$1, podManagementPolicy: Parallel, selector: {matchLabels: {app: db}},
        persistentVolumeClaimRetentionPolicy: {whenScaled: Delete}, volumeClaimTemplates: [{metadata: {name: data}, spec: {$(claim_spec "${2:-}")}}],
        template: {metadata: {labels: {app: db}}, spec: {terminationGracePeriodSeconds: 1, containers: [{name: db, image: ${3:-db}}]}}}"
}
# claims KUBECTL...: their names, and the times of any deletions.
claims() { "$@" get pvc -o 'jsonpath={.items[*].metadata.name}{..deletionTimestamp}'; }
