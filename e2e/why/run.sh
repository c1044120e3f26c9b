#!/bin/bash
# Breaks a cluster in the ways that people have asked about, checks the first line of `fairlead why` for each, and pastes its fixes.
#
# Usage: KUBECONFIG=FILE FAIRLEAD_BIN=PATH run.sh [PATTERN]
# The cluster is `fairlead dev --runtime containers --nodes 2` with busybox as $IMAGE. A case is a function case_NAME in a file
# beside this one. Cases run at the same time, each in the namespace NAME, so they must leave the two nodes and each other alone.
# Those named alone_* run afterwards, one by one. A case runs once for each fix in its last report. The fix must cure the object,
# and leave a neighbour with a local volume healthy.
# VERBOSE=1 prints the reports of passing cases too. FAIRLEAD_QUICK=1 runs those in QUICK.
set -uo pipefail
: "${KUBECONFIG:?}" "${FAIRLEAD_BIN:?}" "${IMAGE:=localhost:1/busybox:1}" "${PATIENCE:=120}"
AT_ONCE=12
QUICK='example|healthy|bad_input|own_rights|released'
# The command of a container that serves / on port 8080.
SERVE='command: [httpd, -f, -p, "8080", -h, /var]'
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

k() { kubectl --cache-dir "$work/cache" -n "$ns" "$@"; }

# object APIVERSION KIND NAME FIELDS [METADATA]
object() { printf -- '---\n{apiVersion: %s, kind: %s, metadata: {name: %s, %s}, %s}\n' "$1" "$2" "$3" "${5-}" "$4" | submit "$2"; }
submit() { if [[ -n ${draft-} ]]; then cat >"$work/$ns.${draft/kind/${1,,}}"; else k apply --server-side --validate=false -f -; fi; }

# What the user supplies to a fix. COMMAND is `object` or one of the functions below.
# corrected COMMAND: an object as it is after `kubectl edit`, or when it is created again.
corrected() { draft=kind "$@"; }
# added COMMAND: the manifest of an object that is missing.
added() { draft=added "$@"; }
# fill PLACEHOLDER VALUE
fill() { values[$1]=$2; }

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
    local end=$((SECONDS + PATIENCE))
    subject=("${@:2}")
    until report=$("$FAIRLEAD_BIN" why -n "$ns" "${@:2}" 2>&1 || true) && grep -Eiq -- "$1" <<<"${report%%$'\n'*}"; do
        ((SECONDS < end)) || { printf 'why %s: expected %s\n%s\n' "${*:2}" "$1" "$report"; return 1; }
        sleep 1
    done
    echo "$report"
}
cause() { expect "^Root cause: .*($1)" "${@:2}"; }
possible() { expect "^Possible cause: .*($1)" "${@:2}"; }
symptom() { expect "^Symptom: .*($1)" "${@:2}"; }
healthy() { expect '^No problem found' "$@"; }
# shows REGEX, lacks REGEX: in the last report.
shows() { grep -Eq -- "$1" <<<"$report" || { echo "expected $1" && false; }; }
lacks() { ! grep -E -- "$1" <<<"$report" || false; }

# The commands of the last report that change something.
fixes() { grep -B1 -E '^    # (Checked|Not checked):' <<<"$report" | grep '^  [^ ]' || true; }

# As an editor, takes the spec and data of the corrected object.
cat >"$work/editor" <<'END'
set -euo pipefail
export KUBECONFIG=$CLUSTER
old=$(kubectl patch --local -f "$1" --type merge -p {} -o json)
kubectl -n "$NAMESPACE" apply --server-side --force-conflicts --validate=false --dry-run=server -o json -f "$CORRECTED" |
    jq --argjson old "$old" '$old + ({spec, data, subjects} | with_entries(select(.value)))' >"$1"
END
echo '{apiVersion: v1, kind: Config, current-context: another}' >"$work/another"

# paste_fix COMMAND: into a shell whose current context is another.
paste_fix() {
    local command=${1%%  # *} kind=added word
    [[ ! $command =~ \ (edit|delete)\ ([a-z]+) ]] || kind=${BASH_REMATCH[2]}
    fill MANIFEST "$work/$ns.$kind"
    for word in "${!values[@]}"; do command=${command//$word/${values[$word]}}; done
    echo "+ $command"
    env CLUSTER="$KUBECONFIG" KUBECONFIG="$work/another" NAMESPACE="$ns" CORRECTED="$work/$ns.$kind" KUBE_EDITOR="bash $work/editor" bash -ec "$command"
}

# A case whose object should end otherwise defines its own.
cured() {
    healthy "${subject[@]}"
    case ${subject[0]} in
    deploy*/* | sts/* | ds/*) k rollout status "${subject[0]}" --timeout="${PATIENCE}s" ;;
    pod/*) k wait "${subject[0]}" --for=condition=Ready --timeout="${PATIENCE}s" ;;
    pvc/*) k wait "${subject[0]}" '--for=jsonpath={.status.phase}=Bound' --timeout="${PATIENCE}s" ;;
    esac
}

# answers URL: several requests in a row from the neighbour succeed.
answers() {
    ns=neighbour k exec deploy/db -- timeout "$PATIENCE" sh -c "until (for i in 1 2 3 4 5 6 7 8; do wget -qO- $* || exit; done); do sleep 1; done"
}

# run_fix NAME INDEX
run_fix() (
    set -e
    declare -A values=([IMAGE]=$IMAGE [VALUE]=x)
    k create namespace "$ns"
    object v1 ServiceAccount default ''
    "case_$1"
    mapfile -t offered < <(fixes)
    echo "${#offered[@]}" >"$work/$1.fixes"
    # A case that supplies input expects a fix.
    if ((${#offered[@]} == 0)); then
        ! compgen -G "$work/$ns.*"
        exit
    fi
    paste_fix "${offered[$2]}"
    cured
    "$FAIRLEAD_BIN" why -n neighbour
)

run_case() {
    local index=0 status
    while :; do
        ns=${1//_/-}-$index
        # As a condition, it would ignore `set -e`.
        run_fix "$1" "$index" >>"$work/$1.log" 2>&1
        status=$?
        k delete namespace "$ns" --wait=false --ignore-not-found >/dev/null 2>&1
        ((status == 0 && ++index < $(cat "$work/$1.fixes" 2>/dev/null || echo 0))) || break
    done
    if ((status == 0)); then echo "ok $1, with $(<"$work/$1.fixes") fixes" | tee -a "$work/passed"; else echo "FAILED $1"; fi
    [[ $status == 0 && -z ${VERBOSE-} ]] || cat "$work/$1.log"
}

# A new pod of the neighbour must find its node and its volume.
start_neighbour() (
    set -e
    ns=neighbour
    object v1 Namespace "$ns" ''
    local_volume ReadWriteOnce "$(on_node node-0)"
    claim data "storageClassName: $ns"
    service db 8080
    deployment db "$SERVE, env: [{name: START, value: $1}]" "$CLAIMED"
    k rollout status deploy/db --timeout="${PATIENCE}s"
    healthy
)

for file in "$(dirname "$0")"/*.cases; do
    # shellcheck source=/dev/null
    . "$file"
done
mapfile -t cases < <(compgen -A function case_ | cut -c6- | grep -E -- "${1-${FAIRLEAD_QUICK:+^($QUICK)\$}}")
: >"$work/passed"
start_neighbour before >"$work/neighbour"
(($? == 0)) || { cat "$work/neighbour" && exit 1; }
for name in "${cases[@]}"; do
    [[ $name != alone_* ]] || continue
    (($(jobs -rp | wc -l) < AT_ONCE)) || wait -n
    run_case "$name" &
done
wait
for name in "${cases[@]}"; do
    [[ $name != alone_* ]] || run_case "$name"
done
start_neighbour after >"$work/neighbour"
(($? == 0)) || { cat "$work/neighbour" && exit 1; }
passed=$(wc -l <"$work/passed")
echo "$passed of ${#cases[@]} cases passed"
((passed > 0 && passed == ${#cases[@]}))
