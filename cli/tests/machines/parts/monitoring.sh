# docs/monitoring.md: Prometheus, in the cluster, scrapes node-exporter, every node and the control plane.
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
first_server "${archives[@]}" $(sed -n 's/^FAIRLEAD_ARGS=//p' "$TESTS/../../../docs/monitoring.md")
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
