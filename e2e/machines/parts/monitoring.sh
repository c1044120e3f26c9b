# docs/cluster/monitoring.md: Prometheus, in the cluster, scrapes node-exporter, every node and the control plane.
# $MANIFEST runs the two images below, Prometheus on n1, and has the Service prometheus-server.
step 'images of the installed programs'
archives=()
for name in prometheus prometheus-node-exporter; do
    program=$(command -v $name)
    mkdir -p $name/files
    cp -L "$program" $name/files
    for library in $(ldd "$program" 2>/dev/null | grep -o '/[^ ]*'); do cp -L --parents "$library" $name/files; done
    pack_image $name localhost:1/$name:1 "{\"Entrypoint\":[\"/$name\"]}" $name.tar
    archives+=(--image-archive="$PWD/$name.tar")
done

step 'three nodes'
first_server "${archives[@]}" $(sed -n 's/^FAIRLEAD_ARGS=//p' "$TESTS/../../docs/cluster/monitoring.md")
add_agents "${archives[1]}"
on 1 'kubectl apply -f "$MANIFEST"' >/dev/null
address=$(on 1 'kubectl get service prometheus-server -o jsonpath={.spec.clusterIP}')

# count QUERY: a command that prints the number of targets for which the query has a result.
count() {
    echo "curl -fsS -m 10 http://$address/api/v1/query --data-urlencode 'query=count(count by (instance) ($1))' | grep -oP '\"[0-9]+\"'"
}
step 'their metrics'
eventually prints 1 "$(count 'node_memory_MemTotal_bytes > 0')" 3
eventually prints 1 "$(count 'node_filesystem_size_bytes{mountpoint="/"} > 0')" 3
eventually prints 1 "$(count 'kubelet_running_pods > 0')" 3
for query in apiserver_request_total 'workqueue_adds_total{instance=~".*:10257"}' scheduler_schedule_attempts_total etcd_server_has_leader; do
    eventually prints 1 "$(count "$query > 0")" 1
done

step "the series of kube-prometheus's rules and dashboards"
on 1 'kubectl create -f -' >/dev/null <<END
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}
---
apiVersion: v1
kind: Pod
metadata: {name: measured}
spec:
  nodeSelector: {kubernetes.io/hostname: n2}
  volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
  containers:
  - name: main
    image: $IMAGE
    command: [busybox, sh, -c, 'dd if=/dev/urandom of=/data/file bs=1M count=8 oflag=direct; cp /data/file /dev/shm; exec sleep 9999']
    resources: {limits: {cpu: 200m, memory: 64Mi}}
    volumeMounts: [{name: data, mountPath: /data}]
  - {name: probed, image: '$IMAGE', livenessProbe: {tcpSocket: {port: 80}, periodSeconds: 2}}
END
# value QUERY: the first result.
value() { on 1 "curl -fsS -m 10 http://$address/api/v1/query --data-urlencode 'query=$1'" | grep -oP '^.*?"value":\[[0-9.]+,"\K[^"]+'; }
for series in $(grep -v '^#' "$TESTS/kube-prometheus.txt"); do
    if [[ $series == container_fs_* ]] && grep -qsx 'Total 0' /sys/fs/cgroup/blkio/blkio.throttle.io_serviced_recursive; then
        echo "skipped: $series, because this kernel counts no I/O with cgroup v1; make vm checks it"
    else
        eventually value "$series{instance=\"n2\"}"
    fi
done
eventually on 1 'kubectl get --raw /api/v1/nodes/n2/proxy/metrics/probes | grep "^prober_probe_total.*measured.*successful"'
on 1 'kubectl get --raw /api/v1/nodes/n2/proxy/metrics/slis' | grep '^kubernetes_healthcheck.* 1$' >/dev/null

step "CPU and memory against the cgroup's files"
cgroup=$CGROUP-n2/kubepods/burstable/$(on 1 'kubectl get pod measured -o jsonpath="pod{.metadata.uid}/{.status.containerStatuses[0].containerID}"')
cgroup=${cgroup/fairlead:\/\//}
agrees_with_the_cgroup() {
    local micros bytes root=/sys/fs/cgroup of='{pod="measured",container="main",image!=""}'
    if [ -e "$root/$cgroup" ]; then
        micros=$(sed -n 's/^usage_usec //p' "$root/$cgroup/cpu.stat")
        bytes=$(($(<"$root/$cgroup/memory.current") - $(sed -n 's/^inactive_file //p' "$root/$cgroup/memory.stat")))
    else
        micros=$(($(<"$root/cpuacct/$cgroup/cpuacct.usage") / 1000))
        bytes=$(($(<"$root/memory/$cgroup/memory.usage_in_bytes") - $(sed -n 's/^total_inactive_file //p' "$root/memory/$cgroup/memory.stat")))
    fi
    ((bytes > 8 << 20)) && value "container_memory_working_set_bytes$of == $bytes" && value "abs(container_cpu_usage_seconds_total$of * 1e6 - $micros) <= 1"
}
eventually agrees_with_the_cgroup

step 'a local claim grows'
on 1 'kubectl patch pvc data -p "spec: {resources: {requests: {storage: 1Gi}}}"' >/dev/null
eventually prints 1 'kubectl get pvc/data pv/$(kubectl get pvc data -o jsonpath={.spec.volumeName}) -o jsonpath={..capacity.storage}' '1Gi 1Gi'
