# Shell functions for every step of the transcripts. A transcript adds its own to the file `functions` in its home.

# Most of the CPU time of a short run of kubectl goes to garbage collection.
export GOGC=off GOMEMLIMIT=200MiB GOMAXPROCS=1

# kubectl in the transcript's namespace.
kubectl() { command kubectl --namespace "$NAMESPACE" "$@"; }

# Runs kubectl and shows only errors.
quietly() { kubectl "$@" >/dev/null; }

# Creates the objects on standard input. Warnings differ by release.
create() { quietly create --validate=false -f - 2>&1 | sed '/^Warning: /d'; }

# await CONDITION OBJECT...
await() { quietly wait --timeout=180s --for "$@"; }

# merge OBJECT PATCH [FLAG...]
merge() { quietly patch "$1" --type merge -p "$2" "${@:3}"; }

# object API_VERSION KIND NAME[, METADATA] FIELDS: prints one YAML document.
object() { printf -- '---\napiVersion: %s\nkind: %s\nmetadata: {name: %s}\n%s\n' "$1" "$2" "$3" "${4:+<<: {$4\}}"; }

# template APP IMAGE [POD_FIELDS] [CONTAINER_FIELDS]: a pod template, for a simulated node.
template() { echo "template: {metadata: {labels: {app: $1}}, spec: {containers: [{name: main, image: '$2', ${4:-}}], ${3:-}}}"; }

# workload KIND NAME IMAGE [SPEC_FIELDS] [POD_FIELDS] [CONTAINER_FIELDS]
workload() {
    object apps/v1 "$1" "$2, labels: {app: $2}" "spec: {selector: {matchLabels: {app: $2}}, $(template "$2" "$3" "${5:-}" "${6:-}"), ${4:-}}"
}

# pod NAME[, METADATA] IMAGE [POD_FIELDS] [CONTAINER_FIELDS]
pod() { object v1 Pod "$1" "spec: {containers: [{name: main, image: '$2', ${4:-}}], ${3:-}}"; }

# container NAME SCRIPT [FIELDS]: a container for the real node. The script must not contain a single quote.
BUSYBOX=fairlead.local/busybox:1
container() { echo "{name: $1, image: '$BUSYBOX', command: [sh, -c, '$2'], ${3:-}}"; }

# real NAME[, METADATA] CONTAINERS [POD_FIELDS]: a pod on the real node.
real() { object v1 Pod "$1" "spec: {nodeName: n1, terminationGracePeriodSeconds: ${GRACE:-1}, containers: [$2], ${3:-}}"; }

# volume NAME SIZE CLASS [SPEC_FIELDS] [METADATA], and claim NAME SIZE CLASS [SPEC_FIELDS]
volume() {
    object v1 PersistentVolume "$1, ${5:-}" \
        "spec: {capacity: {storage: $2}, storageClassName: '$3', accessModes: [${MODE:-ReadWriteOnce}], hostPath: {path: /run/host/$1, type: DirectoryOrCreate}, ${4:-}}"
}
claim() {
    object v1 PersistentVolumeClaim "$1" "spec: {resources: {requests: {storage: $2}}, storageClassName: '$3', accessModes: [${MODE:-ReadWriteOnce}], ${4:-}}"
}

# Replaces template hashes, whose values are not upstream's, and what is random: generated names, pod addresses and container IDs.
anonymize() {
    sed -E 's/-[4-9bcdf]{6,10}\b/-HASH/g; s/-[b-df-hj-np-tv-xz24-9]{5}\b/-XXXXX/g; s/\b10\.24[45]\.[0-9]+\.[0-9]+\b/POD_IP/g
        s/[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}/UID/g; s/\b[0-9a-f]{64}\b/ID/g'
}

# Rewrites what 1.34 and later releases print to one form.
one_release() {
    sed -E 's/untolerated taint \{[^}]*\}/untolerated taint(s)/g; s/ no new claims to deallocate,//
        s/(unbound immediate PersistentVolumeClaims|persistentvolumeclaim "[a-z]*" not found)\. .*/\1./
        s/,"topology.kubernetes.io.zone":"[a-z]"//
        s/Created container: .*/Container created/; s/Started container .*/Container started/
        s/(already present on machine) and can be accessed by the pod/\1/'
}

# show KINDS JSONPATH [FLAG...]: a sorted line for each object, with its name first.
show() {
    kubectl get "$1" "${@:3}" -o jsonpath="{range .items[*]}{.metadata.name} $2{'\n'}{end}" | anonymize | one_release | tr -s ' ' | sort
}

# A JSONPath for the conditions of an object, in the order of the arguments.
conditions() {
    local type
    for type; do printf "{range .status.conditions[?(@.type=='%s')]}[{.type}={.status} {.reason} {.message}] {end}" "$type"; done
}

# events PATTERN [FLAG...]: the distinct events that match. Which events occur beside them is often a matter of timing.
events() {
    kubectl get events "${@:2}" -o jsonpath="{range .items[*]}{.involvedObject.kind}/{.involvedObject.name} {.type} {.reason} ({.reportingComponent}) {.message}{'\n'}{end}" |
        anonymize | one_release | grep -E "$1" | sort -u
}

# Counts equal lines.
count() { sort | uniq -c | sed -E 's/^ *([0-9]+)/\1 x/'; }

[ ! -e functions ] || . ./functions
