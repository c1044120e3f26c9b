# docs/cluster/setup.md: machines fail under steady requests. None reaches the wrong application or passes a protection.
# OUTAGES selects some of the cases below. An agent's hung store or apiserver is that of the server which it uses.
. "$TESTS/steady.sh"
readonly CASES=$(echo {server,agent}-{power-loss,cut-off,hung-store,hung-apiserver,reboot} stopped-agent hung-start dead-server)
# Far less than a Node takes to become not ready. `fairlead bench failover` measures the times.
readonly BOUND=20
for case in ${OUTAGES:=$CASES}; do [[ " $CASES " == *" $case "* ]] || fail "OUTAGES has $case, which is not one of: $CASES"; done

# A new allowlist takes effect on the ingresses of these machines, without help from a restart. MACHINE runs kubectl.
# follows_changes MACHINE MACHINES...
follows_changes() {
    local machine deadline=$((SECONDS + BOUND))
    until on "$1" "kubectl --request-timeout=3s -n public annotate --overwrite ingress changing $ALLOWLIST=192.0.2.1/32" &>attempt.out &&
        responds changing 403 "${@:2}" 2>attempt.out; do
        ((SECONDS < deadline)) || fail "the allowlist is not in effect: $(cat attempt.out)"
        sleep 0.5
    done
    # The node agents see a new Service too.
    on "$1" 'kubectl create -f -' >/dev/null <<<'{"apiVersion": "v1", "kind": "Service", "metadata": {"name": "changing", "namespace": "public"},
        "spec": {"type": "NodePort", "selector": {"app": "public"}, "ports": [{"port": 80, "nodePort": 30080}]}}'
    for machine in "${@:2}"; do
        until [ -s "n$machine.status" ] || curl -fsS -m 2 "http://10.0.0.$machine:30080" &>attempt.out; do
            ((SECONDS < deadline)) || fail "n$machine lacks a new node port: $(cat attempt.out)"
            sleep 0.5
        done
    done
}

undo_changes() {
    on 2 "kubectl -n public annotate ingress changing $ALLOWLIST-; kubectl -n public delete --ignore-not-found service changing" >/dev/null
    eventually responds changing 200 1 2 3 4
}

# The number of the server to which the agent's machine has most connections.
agents_server() { on 4 "ss -Htn state established dport = 6443 | awk '{ print \$4 }' | sort | uniq -c | sort -rn | sed -n '1s/.*\.\(.\):6443/\1/p'"; }

lead_store() { on 2 "ETCDCTL_ENDPOINTS=$(echo https://10.0.0.{1,2,3}:2379 | tr ' ' ,) etcdctl move-leader \$(etcdctl member list | grep ', n$1,' | cut -d, -f1)"; }

# vanishes MACHINE COMMAND...
vanishes() {
    local others=(1 2 3 4)
    unset "others[$1 - 1]"
    (($1 == 4)) || eventually lead_store "$1"
    began=$EPOCHREALTIME
    "${@:2}"
    follows_changes 2 "${others[@]}"
    sleep $((BOUND + 5))
    check_requests "$began" "$EPOCHREALTIME" $BOUND "service|api|address-.*|ingress-n[^$1]"
}

# hangs MACHINE COMPONENT: no request to the application fails, all nodes go on, and the component is restarted.
hangs() {
    local pid
    pid=$(component "$1" "$2")
    began=$EPOCHREALTIME
    on "$1" "kill -STOP $pid"
    follows_changes $(($1 % 3 + 1)) 1 2 3 4
    [ "$(component "$1" "$2")" = "$pid" ] || fail "the $2 was restarted before the nodes had left it"
    eventually on "$1" "! kill -0 $pid"
    grep -aq "a component hangs.*\"$2\"" "n$1.log"
    check_requests "$began" "$EPOCHREALTIME" 0 'service|address-.*|ingress-.*'
}

power_on() { boot "$1"; start_machine "$1"; }
reboot_machine() {
    stop "$1"
    on "$1" 'fairlead stop-pods' >/dev/null
    power_off "$1"
    power_on "$1"
}

start_cluster
start_requests
for case in $OUTAGES; do
    step "$case"
    if [[ $case == agent-* ]]; then victim=4; else victim=1; fi
    case_began=$EPOCHREALTIME
    case $case in
    *-power-loss)
        vanishes $victim power_off $victim
        power_on $victim
        ;;
    *-cut-off)
        vanishes $victim ip link set port$victim nomaster
        ip link set port$victim master lan
        ;;
    server-hung-*) hangs 3 "${case##*-}" ;;
    agent-hung-*) hangs "$(agents_server)" "${case##*-}" ;;
    *-reboot) reboot_machine $victim ;;
    stopped-agent)
        # Its data plane leaves a server that hangs, and learns the new addresses of the pods of another machine.
        stop 4
        server=$(agents_server)
        pid=$(component "$server" apiserver)
        on "$server" "kill -STOP $pid"
        follows_changes $((server % 3 + 1)) 4
        on "$server" "kill -CONT $pid"
        reboot_machine 1
        eventually reaches_all curl -fsS -m 3 -H 'Host: public.test' http://10.0.0.4
        start_machine 4
        ;;
    hung-start)
        # The server's node starts and works although its store never does, and the store is given its time.
        power_off 1
        boot 1
        start_node 1 'fairlead server' $POOL
        logs 1 'started a component'
        pid=$(component 1 store)
        on 1 "kill -STOP $pid"
        eventually responds public 200 1
        eventually pod_reaches_all
        follows_changes 2 1
        ! grep -aq 'the server is ready' n1.log || fail 'the store was stopped too late'
        on 1 "kill -CONT $pid"
        logs 1 'the server is ready'
        ;;
    dead-server)
        power_off 3
        why() { on 2 'fairlead why node/n3 || true' | grep -F 'fairlead remove-server n3'; }
        eventually why
        boot 5
        start_node 5 "$(manual cluster/setup.md 'fairlead server --server')" $POOL --join-timeout=5m
        logs 5 'the server n3 at https://10.0.0.3:2380 does not respond'
        logs 5 'fairlead remove-server n3'
        on 2 'fairlead remove-server n3' >/dev/null
        logs 5 'the server is ready'
        # The cluster now has other machines, so no case can follow.
        check_requests "$case_began" "$EPOCHREALTIME" inf service
        break
        ;;
    esac
    eventually is_whole
    undo_changes
    echo '    until the cluster was whole again:'
    check_requests "$case_began" "$EPOCHREALTIME" inf "service|api|address-.*|ingress-n[^$victim]"
done
stop_requests
