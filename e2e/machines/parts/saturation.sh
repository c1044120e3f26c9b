# docs/cluster/setup.md: saturated CPUs and 2 % packet loss, for SATURATION seconds, move no address and restart no component.
. "$TESTS/steady.sh"
starts() { grep -aE 'started a component|started the data plane process' n?.log; }
start_cluster
start_requests
before=$(holders 2)
starts >starts.before

step "${SATURATION:=600} seconds of load"
began=$EPOCHREALTIME
drop 'numgen random mod 100 < 2'
burners=()
for _ in $(seq $((4 * $(nproc)))); do
    timeout "$SATURATION" sh -c 'while :; do :; done' &
    burners+=($!)
done
during=$(holders "$SATURATION")
wait "${burners[@]}" || true
repair_network

step 'the results'
[ "$during" = "$before" ] || fail "the addresses were held by $before, and then by $during"
starts | diff starts.before - || fail 'a component was restarted'
check_requests "$began" "$EPOCHREALTIME" inf '.*'
stop_requests
