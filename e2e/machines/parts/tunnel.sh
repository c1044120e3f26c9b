# docs/cluster/networking.md: with the tunnel's port blocked everywhere, each address keeps its one holder, and `net status` fails.
. "$TESTS/steady.sh"
start_cluster
start_requests
before=$(holders 2)

step 'the port is blocked'
began=$EPOCHREALTIME
drop 'udp dport 8472'
during=$(holders 30)
[ "$during" = "$before" ] || fail "the addresses were held by $before, and then by $during"
rejects 1 'fairlead net status' unreachable
# Each node has a pod of its own to turn to.
check_requests "$began" "$EPOCHREALTIME" 20 'service|api|address-.*|ingress-.*'

step 'it is open again'
repair_network
during=$(holders 10)
[ "$during" = "$before" ] || fail "the addresses were held by $before, and then by $during"
eventually is_whole
eventually on 1 'fairlead net status'
stop_requests
