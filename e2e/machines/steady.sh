# Three servers and an agent (n4) under steady requests, for the parts outages, saturation, tunnel and rolling.
#
# Every node runs a pod of three applications, all on port 80. `public` has a Service, Ingresses and load balancers. No request is
# meant for `other`, and a NetworkPolicy closes `private`. The client's pod is on n2.
readonly POOL=--load-balancer-pool=10.0.0.100-10.0.0.199 ADDRESSES=$(echo 10.0.0.{100..107})
readonly ALLOWLIST=nginx.ingress.kubernetes.io/allowlist-source-range
roles=([1]=server server server agent)
senders=()

# start_machine N: a start after the first.
start_machine() {
    if (($1 == 4)); then start_node 4 'fairlead agent'; else start_node "$1" 'fairlead server' $POOL; fi
    logs "$1" "the ${roles[$1]} is ready"
}

# ingress NAME [ANNOTATION]
ingress() {
    cat <<END
---
{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: $1, namespace: public, annotations: {${2:-}}}, spec: {rules: [
  {host: $1.test, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: public, port: {number: 80}}}}]}}]}}
END
}

applications() {
    local name address
    for name in public other private; do
        cat <<END
---
{apiVersion: v1, kind: Namespace, metadata: {name: $name}}
---
{apiVersion: apps/v1, kind: DaemonSet, metadata: {name: $name, namespace: $name}, spec: {selector: {matchLabels: {app: $name}},
  template: {metadata: {labels: {app: $name}}, spec: {containers: [{name: main, image: "$IMAGE"}]}}}}
END
    done
    for address in $ADDRESSES; do
        cat <<END
---
{apiVersion: v1, kind: Service, metadata: {name: lb-${address##*.}, namespace: public},
  spec: {type: LoadBalancer, loadBalancerIP: $address, selector: {app: public}, ports: [{port: 8080, targetPort: 80}]}}
END
    done
    cat <<END
---
{apiVersion: v1, kind: Service, metadata: {name: public, namespace: public}, spec: {clusterIP: 10.43.0.80, selector: {app: public}, ports: [{port: 80}]}}
---
{apiVersion: v1, kind: Service, metadata: {name: private, namespace: private}, spec: {clusterIP: 10.43.0.81, selector: {app: private}, ports: [{port: 80}]}}
---
{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: closed, namespace: private}, spec: {podSelector: {}}}
---
{apiVersion: v1, kind: Pod, metadata: {name: client}, spec: {nodeName: n2, containers: [{name: main, image: "$IMAGE", command: [busybox, sleep, "999998"]}]}}
END
    ingress public
    ingress guarded "$ALLOWLIST: 192.0.2.1/32"
    ingress changing
}

# responds HOST STATUS MACHINE...: the ingress of each machine.
responds() {
    local machine status
    for machine in "${@:3}"; do
        status=$(curl -s -m 3 -o /dev/null -w '%{http_code}' -H "Host: $1.test" "http://10.0.0.$machine") || true
        [ "$status" = "$2" ] || { echo "n$machine responds to $1.test with $status, not $2" >&2; return 1; }
    done
}

# The network namespace of the client's pod.
client_network() { echo "$(dirname "$(grep -lsa '^busybox.sleep.999998' /proc/[0-9]*/cmdline || true)")/ns/net"; }

# reaches_all COMMAND...: the command, which prints a response of `public`, gets one from the pod of each node.
reaches_all() {
    local attempt pods=''
    for attempt in {1..60}; do
        pods+=$("$@")$'\n' || return
        (($(sort -u <<<"$pods" | grep -c ^public-) < 4)) || return 0
    done
    echo "only these pods respond: $(sort -u <<<"$pods" | xargs)" >&2
    return 1
}
pod_reaches_all() { reaches_all nsenter --net="$(client_network)" curl -fsS -m 3 http://10.43.0.80; }

holders() { python3 "$TESTS/holders.py" "$1" $ADDRESSES; }
have_one_holder() {
    local all
    all=$(holders 1)
    [[ $all != *+* && $all != *none* ]] || { echo "the addresses are held by $all" >&2; return 1; }
}

is_whole() {
    local machine address
    prints 2 "$READY_NODES" 'n1 n2 n3 n4' &&
        prints 2 "kubectl get daemonsets -A -o jsonpath='{..numberReady}'" '4 4 4' &&
        prints 2 "kubectl get endpointslice kubernetes -o jsonpath='{..addresses[0]}'" '10.0.0.1 10.0.0.2 10.0.0.3' &&
        on 2 'etcdctl endpoint health --cluster' && pod_reaches_all && have_one_holder || return
    for machine in 1 2 3 4; do reaches_all curl -fsS -m 3 -H 'Host: public.test' "http://10.0.0.$machine" || return; done
    for address in $ADDRESSES; do curl -fsS -m 3 "http://$address:8080" || return; done
}

start_cluster() {
    local machine
    first_server $POOL
    profile[1]+=$'\n'$(manual cluster/setup.md store.env | head -n 1)
    TOKEN=$(on 1 "$(manual cluster/setup.md server-token)")
    for machine in 2 3; do start_node $machine "$(manual cluster/setup.md 'fairlead server --server')" $POOL; done
    for machine in 2 3; do logs $machine 'the server is ready'; profile[machine]=${profile[1]}; done
    boot 4
    start_node 4 "fairlead agent --server https://10.0.0.1:6443 --token $(on 1 "$(manual cluster/setup.md agent-token)")"
    logs 4 'the agent is ready'
    applications >applications.yaml
    eventually on 1 'kubectl apply -f applications.yaml'
    eventually is_whole
    cp -r n1/var/lib/fairlead/server/pki steady-pki
}

start_requests() {
    local machine address routes=()
    for machine in 1 2 3 4; do
        routes+=("ingress-n$machine,http://10.0.0.$machine,public.test,public-" "allowlist-n$machine,http://10.0.0.$machine,guarded.test,-")
    done
    for address in $ADDRESSES; do routes+=("address-${address##*.},http://$address:8080,public.test,public-"); done
    python3 "$TESTS/steady.py" send "${routes[@]}" >outside.requests &
    senders=($!)
    nsenter --net="$(client_network)" python3 "$TESTS/steady.py" send service,http://10.43.0.80,public,public- \
        policy,http://10.43.0.81,private,- 'api,https://10.43.0.1/api/v1/namespaces/default,kubernetes,{"kind":"Namespace"' >pod.requests &
    senders+=($!)
    sleep 2
}

# check_requests BEGIN END BOUND PATTERN: see steady.py. It waits for the requests that are in flight at END.
check_requests() {
    while ((EPOCHSECONDS < ${2%.*} + 7)); do sleep 0.5; done
    kill -0 "${senders[@]}"
    python3 "$TESTS/steady.py" check "$@" outside.requests pod.requests
}

stop_requests() {
    kill "${senders[@]}"
    wait "${senders[@]}" || true
}

# drop MATCH: the switch drops these packets between machines, until `repair_network`.
drop() { nft "add table bridge faults; add chain bridge faults loss { type filter hook forward priority 0; }; add rule bridge faults loss $1 counter drop"; }
repair_network() {
    nft list table bridge faults | grep -q 'counter packets [1-9]' || fail 'no packet was dropped'
    nft delete table bridge faults
}
