# What the node n2 does with manifests that need more than plain containers. The same checks pass on upstream's kubelet
# (machines/parts/kubelet.sh), on our agent (machines/parts/features.sh), and with cgroup v2 and systemd (vm/parts/features.sh).
#
# Needs common.sh, `on`, KUBECONFIG, and the program of plugins/ in $PLUGINS.
readonly FEATURES_IMAGE=localhost:1/features:1

# Writes features.tar, which n2 must import.
build_features_image() {
    mkdir -p features/files/{bin,share}
    cp "$(command -v busybox)" "$PLUGINS" features/files/bin
    echo weights >features/files/share/model
    pack_image features $FEATURES_IMAGE \
        '{"Env":["PATH=/bin"],"Cmd":["busybox","sh","-c","trap \"exit 3\" TERM; while :; do sleep 9999 & wait; done"]}' features.tar
}

# gives OUTPUT COMMAND...: succeeds if it prints exactly that, with lines joined by spaces.
gives() {
    local output
    output=$("${@:2}" | xargs) || return
    [ "$output" = "$1" ] || { echo "expected '$1', got '$output'" >&2; return 1; }
}
get() { kubectl get "$1" -o "jsonpath=$2"; }
run_in() { kubectl exec "$1" -- busybox sh -ec "$2"; }
of_node() { kubectl get --raw "/api/v1/nodes/n2/proxy/$1"; }
runs() { eventually gives true get "pod/$1" '{.status.containerStatuses[0].ready}'; }

# place NAME [CONTAINER_FIELDS] [POD_FIELDS]
place() {
    kubectl create --validate=false -f - >/dev/null <<END
apiVersion: v1
kind: Pod
metadata: {name: $1, labels: {test: features}}
spec: {nodeName: n2, dnsPolicy: Default, containers: [{name: main, image: '$FEATURES_IMAGE', ${2:-}}], ${3:-}}
END
}

# resize POD RESOURCE REQUEST LIMIT
resize() {
    kubectl patch pod "$1" --subresource=resize >/dev/null \
        -p "spec: {containers: [{name: main, resources: {requests: {$2: '$3'}, limits: {$2: '$4'}}}]}"
}
# The reasons of an unfinished resize, the limits in the status, the restarts, and the limits in the cgroup.
size_of() {
    get "pod/$1" '{.status.conditions[?(@.type=="PodResizePending")].reason} {.status.conditions[?(@.type=="PodResizeInProgress")].reason}
        {.status.containerStatuses[0].resources.limits.cpu} {.status.containerStatuses[0].resources.limits.memory} {..restartCount} ' &&
        run_in "$1" 'cd /sys/fs/cgroup; cut -d" " -f1 $(ls cpu.max memory.max cpu/cpu.cfs_quota_us memory/memory.limit_in_bytes 2>/dev/null)'
}
check_resize() {
    local all sized='resources: {requests: {cpu: 50m, memory: 16Mi}, limits: {cpu: 500m, memory: 64Mi}}'
    step 'in-place resize'
    place sized "$sized"
    place restarted "$sized, resizePolicy: [{resourceName: memory, restartPolicy: RestartContainer}]"
    for name in sized restarted; do runs $name; resize $name memory 16Mi 128Mi; done
    eventually gives '500m 128Mi 0 50000 134217728' size_of sized
    eventually gives '500m 128Mi 1 50000 134217728' size_of restarted
    all=$(get node/n2 '{.status.allocatable.cpu}')
    resize sized cpu "$all" "$all"
    eventually gives 'Deferred 500m 128Mi 0 50000 134217728' size_of sized
    kubectl delete pod restarted --wait=false >/dev/null
    eventually gives "$all 128Mi 0 ${all}00000 134217728" size_of sized
    resize sized cpu 50m 400m
    eventually gives '400m 128Mi 0 40000 134217728' size_of sized
    run_in sized 'dd if=/dev/zero of=/dev/shm/held bs=1M count=40 2>/dev/null'
    eventually holds_40_mib
    resize sized memory 16Mi 32Mi
    eventually gives 'Error 400m 128Mi 0 40000 134217728' size_of sized
    run_in sized 'rm /dev/shm/held'
    eventually gives '400m 32Mi 0 40000 33554432' size_of sized
}
holds_40_mib() {
    of_node metrics/cadvisor | awk '/^container_memory_working_set_bytes/ && /container="main"/ && /pod="sized"/ { mib = $2 / 2^20 }
        END { print mib; exit !(mib >= 40 && mib < 50) }'
}

check_image_volume() {
    step 'an image volume'
    place mounter 'volumeMounts: [{name: v, mountPath: /all}, {name: v, mountPath: /part, subPath: share}]' \
        "volumes: [{name: v, image: {reference: '$FEATURES_IMAGE'}}]"
    runs mounter
    gives weights run_in mounter 'touch /all/new 2>/dev/null || cat /all/share/model'
    # containerd 2.1 ignores the subPath.
    [[ $(get node/n2 '{..containerRuntimeVersion}') == containerd://2.1.* ]] || gives weights run_in mounter 'cat /part/model'
}

check_host_ports() {
    step 'one host port on two addresses'
    for address in 127.0.0.1 10.0.0.2; do
        place "at-${address%%.*}" "command: [busybox, httpd, -f, -h, /etc], ports: [{containerPort: 80, hostPort: 8099, hostIP: $address}]" \
            'terminationGracePeriodSeconds: 1'
    done
    for address in 127.0.0.1 10.0.0.2; do
        eventually gives "at-${address%%.*}" on 2 "timeout 10 busybox wget -qO- http://$address:8099/hostname"
    done
}

check_user_namespace() {
    local has_token=true
    step 'hostUsers: false'
    # A token is on tmpfs, which has ID-mapped mounts since Linux 6.3.
    on 2 'printf "%s\n" 6.3 "$(uname -r)" | sort -VC' || has_token=false
    place mapped 'volumeMounts: [{name: v, mountPath: /data}], securityContext: {capabilities: {add: [NET_ADMIN]}}' \
        "hostUsers: false, automountServiceAccountToken: $has_token, volumes: [{name: v, hostPath: {path: /var/lib/mapped, type: DirectoryOrCreate}}]"
    runs mapped
    gives '0 65536 0 0 0 0' run_in mapped 'read inside outside length </proc/1/uid_map; [ $outside -ge 65536 ]; echo $inside $length
        touch /new /data/new; chown 7:8 /data/new; ip link set lo mtu 2000; id -u; stat -c %u /new /bin/busybox /data
        ! mknod /null c 1 3 2>/dev/null'
    gives 7:8 on 2 'stat -c %u:%g /var/lib/mapped/new'
}

card_of() { runs "$1"; gives "$2 prepared 1:5" run_in "$1" 'echo $CARD; cat /cards/$CARD; stat -c %t:%T /dev/card'; }
offers_cards() { gives '3 2' get node/n2 '{.status.capacity.example\.com/card} {.status.allocatable.example\.com/card}'; }
registrations() { kubectl logs plugins | grep -c registered; }
# $1 restarts the node's agent.
check_device_plugin() {
    local card="resources: {limits: {example.com/card: '1'}}"
    step 'a device plugin'
    place plugins 'command: [plugins], securityContext: {privileged: true},
        volumeMounts: [{name: v, mountPath: /var/lib/kubelet, mountPropagation: Bidirectional}]' \
        'priorityClassName: system-node-critical, volumes: [{name: v, hostPath: {path: /var/lib/kubelet}}]'
    eventually offers_cards
    place card-1 "$card"
    card_of card-1 c
    "$1"
    eventually gives 2 registrations
    # The Node may still show what it had before the restart.
    sleep 12
    eventually offers_cards
    place card-2 "$card"
    card_of card-2 a
    place card-3 "$card"
    eventually gives 'Failed UnexpectedAdmissionError' get pod/card-3 '{.status.phase} {.status.reason}'
    gives '400m 32Mi 0 40000 33554432' size_of sized
}

capacity_of_claim() { of_node metrics | awk '/^kubelet_volume_stats_capacity_bytes.*"growing"/ { printf "%d", $2 }'; }
was_republished() { [[ $(kubectl logs plugins) == *'published again'* ]]; }
check_expansion() {
    step 'the expansion of a CSI volume'
    kubectl create --validate=false -f - >/dev/null <<END
---
{apiVersion: storage.k8s.io/v1, kind: CSIDriver, metadata: {name: tmpfs.example.com}, spec: {attachRequired: false, requiresRepublish: true}}
---
{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: tmpfs}, provisioner: tmpfs.example.com, allowVolumeExpansion: true}
---
{apiVersion: v1, kind: PersistentVolume, metadata: {name: growing},
  spec: {storageClassName: tmpfs, accessModes: [ReadWriteOnce], capacity: {storage: 1Mi}, csi: {driver: tmpfs.example.com, volumeHandle: v}}}
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: growing},
  spec: {storageClassName: tmpfs, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}
END
    eventually gives Bound get pvc/growing '{.status.phase}'
    place claimant 'volumeMounts: [{name: v, mountPath: /data}], lifecycle: {preStop: {sleep: {seconds: 3}}}' \
        'volumes: [{name: v, persistentVolumeClaim: {claimName: growing}}]'
    runs claimant
    kubectl patch pvc growing -p 'spec: {resources: {requests: {storage: 2Mi}}}' >/dev/null
    eventually gives growing get events '{.items[?(@.reason=="ExternalExpanding")].involvedObject.name}'
    # What the driver's resizer would do.
    kubectl patch pv growing -p 'spec: {capacity: {storage: 2Mi}}' >/dev/null
    kubectl patch pvc growing --subresource=status -p 'status: {allocatedResources: {storage: 2Mi},
        allocatedResourceStatuses: {storage: NodeResizePending}, conditions: [{type: FileSystemResizePending, status: "True"}]}' >/dev/null
    eventually gives 2Mi get pvc/growing '{.status.capacity.storage} {.status.allocatedResourceStatuses} {.status.conditions}'
    gives 2097152 run_in claimant 'echo $(($(stat -f -c "%b * %S" /data)))'
    eventually gives 2097152 capacity_of_claim
    [[ $(of_node stats/summary | tr -d ' \n') == *'"pvcRef":{"name":"growing"'* ]]
    step 'a driver that requires it is asked to publish the volume again'
    eventually was_republished
}

# check_features RESTART: that command restarts the node's agent. The pods stay, for check_shutdown.
check_features() {
    check_resize
    check_image_volume
    check_host_ports
    check_user_namespace
    check_device_plugin "$1"
    check_expansion
}

# Call it once n2's shutdown has begun.
check_shutdown() {
    local ended='{.status.containerStatuses[0].state.terminated'
    eventually gives 'False node is shutting down' get node/n2 '{range .status.conditions[?(@.type=="Ready")]}{.status} {.message}{end}'
    eventually gives 'Failed Terminated Pod was terminated in response to imminent node shutdown. TerminationByKubelet 3' get pod/claimant \
        "{.status.phase} {.status.reason} {.status.message} {.status.conditions[?(@.type==\"DisruptionTarget\")].reason} $ended.exitCode}"
    eventually gives 'Failed Terminated' get pod/plugins '{.status.phase} {.status.reason}'
    [[ ! $(get pod/plugins "$ended.finishedAt}") < $(get pod/claimant "$ended.finishedAt}") ]]
}
