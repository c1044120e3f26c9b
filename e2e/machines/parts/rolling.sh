# docs/upgrading.md: a cluster of the release in RELEASE_BIN is upgraded machine by machine, and no request to a Service fails.
[ -x "$RELEASE_BIN" ] || fail 'RELEASE_BIN names no program'
. "$TESTS/steady.sh"
readonly NEW_PATH=$PATH
mkdir release
ln -s "$RELEASE_BIN" release/fairlead
PATH=$PWD/release:$PATH
start_cluster
start_requests
before=$(holders 2)

PATH=$NEW_PATH
began=$EPOCHREALTIME
# The client's node goes first, so that it sees the others before and after their upgrades.
for machine in 2 1 3 4; do
    step "n$machine is upgraded"
    stop $machine
    start_machine $machine
    logs $machine 'started the data plane process'
    eventually on 2 'fairlead net status'
    # By now a node that was taken for a dead one would have lost its addresses and its traffic.
    during=$(holders 15)
    [ "$during" = "$before" ] || fail "the addresses were held by $before, and then by $during"
    on 2 'fairlead net status' >/dev/null
    pod_reaches_all
    eventually is_whole
done
check_requests "$began" "$EPOCHREALTIME" 0 'service|address-.*'
stop_requests
