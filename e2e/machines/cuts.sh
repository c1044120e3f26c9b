# shellcheck shell=bash
# One server and its agents, with long connections and held addresses, for the parts whose names begin with `cuts`, and `addresses`.
#
# Every node runs a pod of `echo`, in whose network namespace connections.py responds, and from which it also connects.
readonly POOL=--load-balancer-pool=10.0.0.100-10.0.0.199
readonly ADDRESSES=(10.0.0.{100..107})
machines=()
# Those that run the release in RELEASE_BIN. It resets the connections that pass through it.
old=()
# If set, kube-proxy takes the place of our Service proxy, in this mode. It is the control, so what it loses is only printed.
kube_proxy_mode=

is_old() { [[ " ${old[*]} " == *" $1 "* ]]; }
holders() { python3 "$TESTS/holders.py" "$1" "${ADDRESSES[@]}"; }
pod_network() { echo "/proc/$(grep -lsa "^busybox.sleep.99999$1" /proc/[0-9]*/cmdline | cut -d/ -f3)/ns/net"; }

# are_held_by HOLDERS: as `holders` prints them.
are_held_by() {
    local now
    now=$(holders 1)
    [ "$now" = "$1" ] || { echo "the addresses are held by $now, not $1" >&2; return 1; }
}

# are_spread_over MACHINE...: each address has one holder, and each of these machines, and no other, holds some.
are_spread_over() {
    local now
    now=$(holders 1)
    [ "$(tr ' ' '\n' <<<"$now" | sort -u | xargs)" = "${*/#/n}" ] || { echo "the addresses are held by $now" >&2; return 1; }
}

objects() {
    local machine address
    for machine in "${machines[@]}"; do
        echo "---
{apiVersion: v1, kind: Pod, metadata: {name: echo-$machine, labels: {app: echo}},
  spec: {nodeName: n$machine, containers: [{name: main, image: '$IMAGE', command: [busybox, sleep, '99999$machine']}]}}"
    done
    for address in "${ADDRESSES[@]}"; do
        echo "---
{apiVersion: v1, kind: Service, metadata: {name: lb-${address##*.}},
  spec: {type: LoadBalancer, loadBalancerIP: $address, selector: {app: echo}, ports: [{port: 81}]}}"
    done
    echo "---
{apiVersion: v1, kind: Service, metadata: {name: echo},
  spec: {type: NodePort, clusterIP: 10.43.0.80, selector: {app: echo}, ports: [{port: 81, nodePort: 30081}]}}
---
{apiVersion: v1, kind: Service, metadata: {name: sticky}, spec: {clusterIP: 10.43.0.81, selector: {app: echo}, sessionAffinity: ClientIP,
  ports: [$(for port in {90..99}; do echo -n "{name: p$port, port: $port, targetPort: 81},"; done)]}}"
}

is_whole() {
    prints 1 "$READY_NODES" "${machines[*]/#/n}" &&
        prints 1 "kubectl get endpointslices -l kubernetes.io/service-name=echo -o jsonpath='{..ready}'" "${machines[*]/*/true}" &&
        on 1 'fairlead net status'
}

start_kube_proxies() {
    local machine
    on 1 'kubectl config view --raw --flatten' >proxy.kubeconfig
    for machine in "${machines[@]}"; do
        # The limit of connections belongs to the whole machine.
        on "$machine" "exec kube-proxy --kubeconfig=proxy.kubeconfig --master=https://10.0.0.1:6443 --proxy-mode=$kube_proxy_mode \
            --cluster-cidr=10.42.0.0/16 --conntrack-max-per-core=0" &>"n$machine-proxy.log" &
        disown
    done
    for machine in "${machines[@]}"; do eventually on "$machine" 'curl -sk -m 2 https://10.43.0.1'; done
}

# start_cluster MACHINE...: the first is 1, the server.
start_cluster() {
    local machine path flags=()
    machines=("$@")
    [ -z "$kube_proxy_mode" ] || flags=(--nodeagent-arg=--network-disable=proxy)
    build_image
    mkdir release
    ln -s "${RELEASE_BIN:-absent}" release/fairlead
    for machine in "${machines[@]}"; do
        boot "$machine"
        path=$PATH
        ! is_old "$machine" || path=$PWD/release:$PATH
        if ((machine == 1)); then
            PATH=$path start_node 1 'fairlead server' "$POOL" "${flags[@]}"
        else
            PATH=$path start_node "$machine" "fairlead agent --server https://10.0.0.1:6443 --token $(on 1 "$(manual cluster/setup.md agent-token)")" "${flags[@]}"
        fi
        logs "$machine" ' is ready'
    done
    # shellcheck disable=SC2034 # machines.sh reads it.
    profile[1]=$(manual cluster/setup.md KUBECONFIG= | grep ^export)
    [ -z "$kube_proxy_mode" ] || start_kube_proxies
    objects >objects.yaml
    eventually on 1 'kubectl apply -f objects.yaml'
    eventually is_whole
    for machine in "${machines[@]}"; do
        nsenter --net="$(pod_network "$machine")" python3 "$TESTS/connections.py" serve "n$machine" &
        disown
    done
    eventually are_spread_over "${machines[@]}"
    # A node that has started alone gives way for that long.
    sleep 15
    read -ra first_holders <<<"$(holders 1)"
}

# hold_connections VICTIM: from each pod to the cluster IPs, and from outside to the node ports and the other machines' addresses.
hold_connections() {
    local machine index names outside=()
    names=$(tr ' ' , <<<"${machines[*]/#/n}")
    clients=()
    rm -f restored ./*.held
    for machine in "${machines[@]}"; do
        ! is_old "$machine" || continue
        nsenter --net="$(pod_network "$machine")" python3 "$TESTS/connections.py" hold "$names" 10.43.0.80:81 sticky:10.43.0.81:{90..99} &>"n$machine.held" &
        clients+=($!)
        outside+=("10.0.0.$machine:30081")
    done
    for index in "${!ADDRESSES[@]}"; do
        machine=${first_holders[index]#n}
        # A node of the release takes addresses by force.
        ((machine == $1)) || is_old "$machine" || is_old "$1" || outside+=("${ADDRESSES[index]}:81")
    done
    python3 "$TESTS/connections.py" hold "$names" "${outside[@]}" &>outside.held &
    clients+=($!)
    eventually prints 1 'cat ./*.held | grep -c ready' "${#clients[@]}"
}

# cut_off MACHINE SECONDS
cut_off() {
    local client after
    step "n$1 is cut off for $2 s"
    hold_connections "$1"
    ip link set "port$1" nomaster
    sleep "$2"
    ip link set "port$1" master lan
    touch restored
    sleep 4
    after=$(holders 1)
    [[ $after != *+* && $after != *none* ]] || fail "5 s after the cut, the addresses are held by $after"
    for client in "${clients[@]}"; do wait "$client" || [ -n "$kube_proxy_mode" ] || fail "$(tail -n 20 ./*.held)"; done
    echo "    intact: $(grep -hx '[0-9]* of [0-9]*' ./*.held | paste -sd,)"
    grep -vx 'ready\|[0-9]* of [0-9]*' ./*.held || true
    eventually is_whole
    eventually are_held_by "${first_holders[*]}"
}

# cut_each MACHINE...: for each number of seconds in CUTS.
cut_each() {
    local machine seconds
    for machine; do
        for seconds in ${CUTS:-1 2 4 8 16 32}; do cut_off "$machine" "$seconds"; done
    done
}
