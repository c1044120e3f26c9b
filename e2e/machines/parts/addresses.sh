# docs/cluster/cloud-controllers.md: addresses under a long cut, a cordon and a shutdown; limited probes; an agent's own address.
# shellcheck shell=bash source-path=SCRIPTDIR/..
. "$TESTS/cuts.sh"
start_cluster 1 2 3
# shellcheck disable=SC2154 # start_cluster sets it.
readonly FIRST=${first_holders[*]}

step 'a segment beyond the window ends a connection only if connection tracking is strict'
readonly LIBERAL=/proc/sys/net/netfilter/nf_conntrack_tcp_be_liberal
survives() { nsenter --net="$(pod_network 2)" python3 "$TESTS/stray_segment.py" check 10.43.0.82:82; }
nsenter --net="$(pod_network 3)" python3 "$TESTS/stray_segment.py" serve &
disown
on 1 'kubectl label pod echo-3 stray=true; kubectl expose pod echo-3 --name=stray --cluster-ip=10.43.0.82 --port=82' >/dev/null
eventually survives
on 2 "echo 0 >$LIBERAL"
! survives 2>/dev/null || fail 'the segment does no harm in any case'
on 2 "echo 1 >$LIBERAL"

step 'a firewall limits echo requests, and closes port 9'
for machine in 1 2 3; do
    on "$machine" "nft 'add table ip firewall; add chain ip firewall in { type filter hook input priority 0; }
        add rule ip firewall in icmp type echo-request limit rate over 6/minute burst 1 packets drop; add rule ip firewall in tcp dport 9 drop'"
done
suspicions=$(cat n?.log | grep -ac 'a node is unreachable' || true)
sleep 15
[ "$(cat n?.log | grep -ac 'a node is unreachable' || true)" = "$suspicions" ] || fail 'a healthy node was unreachable'
for machine in 1 2 3; do on "$machine" 'nft delete table ip firewall'; done

step "why names a node that the apiserver cannot connect to"
on 3 "nft 'add table ip firewall; add chain ip firewall in { type filter hook input priority 0; }; add rule ip firewall in tcp dport 10250 drop'"
rejects 1 'fairlead why node/n3' 'behind NAT'
on 3 'nft delete table ip firewall'
on 1 'fairlead why node/n3 || true' >why.out
! grep -F 'behind NAT' why.out || fail 'why blames a node that can be reached'

step 'the only server is cut off until it has marked the agents as unknown'
# How often the agents have released an address of their own.
losses() {
    for index in "${!ADDRESSES[@]}"; do
        [ "${first_holders[index]}" = n1 ] || grep -ac "no longer announcing.*${ADDRESSES[index]}" "${first_holders[index]}.log" || true
    done
}
before=$(losses)
ip link set port1 nomaster
eventually prints 1 "$READY_NODES" n1
sleep 20
ip link set port1 master lan
eventually is_whole
eventually are_held_by "$FIRST"
[ "$(losses)" = "$before" ] || fail 'an agent has lost an address'

step 'a restart of an agent moves nothing, and a cordon does'
stop 2
start_node 2 'fairlead agent'
[ "$(holders 10)" = "$FIRST" ] || fail 'an address has moved'
on 1 'kubectl cordon n2' >/dev/null
eventually are_spread_over 1 3
on 1 'kubectl uncordon n2' >/dev/null
eventually are_held_by "$FIRST"

step "an agent's address changes although any address can be bound"
on 3 'echo 1 >/proc/sys/net/ipv4/ip_nonlocal_bind'
set_address 3 10.0.0.13
eventually prints 1 "kubectl get node n3 -o jsonpath='{..addresses[0].address}'" 10.0.0.13
eventually is_whole
eventually are_held_by "$FIRST"

step 'the only server has a second interface on the link, and shuts down'
# shellcheck disable=SC2154 # machines.sh sets it.
ip link add wifi up master lan type veth peer name wlan0 address 02:00:00:00:01:01 netns "${init[1]}"
on 1 'ip link set wlan0 up'
sleep 3
stop 1
on 1 'fairlead stop-pods' >/dev/null
prints 1 'ip -oneline address show label lo:fairlead' ''
are_spread_over 2 3
