#!/bin/bash
# Breaks a cluster in the ways that people have asked about, and checks the first line of `fairlead why` for each.
#
# Usage: KUBECONFIG=FILE FAIRLEAD_BIN=PATH run.sh [PATTERN]
# The cluster is `fairlead dev --runtime containers --nodes 2` with busybox as $IMAGE. A case is a function case_NAME in a file
# beside this one. Cases run at the same time, each in the namespace NAME, so they must leave the two nodes and each other alone.
# VERBOSE=1 prints the reports of passing cases too.
set -uo pipefail
: "${KUBECONFIG:?}" "${FAIRLEAD_BIN:?}" "${IMAGE:=localhost:1/busybox:1}" "${PATIENCE:=120}"
AT_ONCE=12
# The command of a container that serves / on port 8080.
SERVE='command: [httpd, -f, -p, "8080", -h, /var]'
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

k() { kubectl --cache-dir "$work/cache" -n "$ns" "$@"; }

# object APIVERSION KIND NAME FIELDS [METADATA]
object() { printf -- '---\n{apiVersion: %s, kind: %s, metadata: {name: %s, %s}, %s}\n' "$1" "$2" "$3" "${5-}" "$4" | k apply --server-side --validate=false -f -; }

# template NAME CONTAINER_FIELDS POD_FIELDS
template() { echo "template: {metadata: {labels: {app: $1}}, spec: {containers: [{name: main, image: '$IMAGE', $2}], $3}}"; }

# deployment NAME CONTAINER_FIELDS [POD_FIELDS [REPLICAS]]
deployment() { object apps/v1 Deployment "$1" "spec: {replicas: ${4-1}, selector: {matchLabels: {app: $1}}, $(template "$1" "$2" "${3-}")}"; }

# pod NAME CONTAINER_FIELDS [POD_FIELDS]
pod() { object v1 Pod "$1" "spec: {containers: [{name: main, image: '$IMAGE', $2}], ${3-}}" "labels: {app: $1}"; }

# service NAME TARGET_PORT [APP]: on port 80.
service() { object v1 Service "$1" "spec: {selector: {app: ${3-$1}}, ports: [{port: 80, targetPort: $2}]}"; }

# claim NAME [FIELDS]
claim() { object v1 PersistentVolumeClaim "$1" "spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}, ${2-}}"; }

# expect REGEX ARGUMENTS: waits until the first line of `why ARGUMENTS` matches, ignoring case.
expect() {
    local end=$((SECONDS + PATIENCE)) report
    until report=$("$FAIRLEAD_BIN" why -n "$ns" "${@:2}" 2>&1 || true) && grep -Eiq -- "$1" <<<"${report%%$'\n'*}"; do
        ((SECONDS < end)) || { printf 'why %s: expected %s\n%s\n' "${*:2}" "$1" "$report"; return 1; }
        sleep 2
    done
    echo "$report"
}
cause() { expect "^Root cause: .*($1)" "${@:2}"; }
healthy() { expect '^No problem found' "$@"; }

run_case() {
    ns=${1//_/-}
    (
        set -e
        k create namespace "$ns"
        object v1 ServiceAccount default ''
        "case_$1"
    ) >"$work/$1.log" 2>&1
    # As a condition, the subshell would ignore `set -e`.
    local status=$?
    if ((status == 0)); then echo "ok $1" | tee -a "$work/passed"; else echo "FAILED $1"; fi
    [[ $status == 0 && -z ${VERBOSE-} ]] || cat "$work/$1.log"
    kubectl delete namespace "$ns" --wait=false --ignore-not-found >/dev/null
}

for file in "$(dirname "$0")"/*.cases; do
    # shellcheck source=/dev/null
    . "$file"
done
mapfile -t cases < <(compgen -A function case_ | cut -c6- | grep -E -- "${1-.}")
: >"$work/passed"
for name in "${cases[@]}"; do
    (($(jobs -rp | wc -l) < AT_ONCE)) || wait -n
    run_case "$name" &
done
wait
passed=$(wc -l <"$work/passed")
echo "$passed of ${#cases[@]} cases passed"
((passed > 0 && passed == ${#cases[@]}))
