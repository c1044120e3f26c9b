# Machines, the manual's commands and checks, for the scripts in parts/. Sourced by process 1 of a part's namespaces.
#
# Machine N is nN at 10.0.0.N. Its default route ends at a bridge in this namespace, which has no other interface.
# All machines share the working directory, in place of copying files between them.
[ $$ = 1 ] || { echo 'machines.sh must run in new namespaces' >&2; exit 1; }
readonly PATIENCE=180
export IMAGE=localhost:1/web:1 TOKEN=''
declare -a init=() profile=()
ip link set lo up
# Without an address of its own a bridge takes that of a port, and a power cut would leave the others with a stale ARP entry.
ip link add lan up address 02:00:00:00:00:fe type bridge
ip address add 10.0.0.254/24 dev lan

fail() {
    echo "failed: $*" >&2
    tail -n 12 ./*.log >&2 || true
    exit 1
}
. "$TESTS/common.sh"

boot() {
    local parent
    rm -f "n$1/booted"
    unshare --net --uts --mount --pid --fork --mount-proc bash "$TESTS/boot.sh" "$1" 2>>"boot$1.log" &
    parent=$!
    disown
    eventually test -e "n$1/booted"
    init[$1]=$(grep -ls "^PPid:.$parent\$" /proc/[0-9]*/status | cut -d/ -f3 || true)
    ip link add "port$1" up master lan type veth peer name eth0 address "02:00:00:00:00:0$1" netns "${init[$1]}"
    on "$1" "ip address add \$IP/24 dev eth0; ip link set eth0 up; ip route add default via 10.0.0.254"
    if [ -e /sys/fs/cgroup/cgroup.controllers ]; then
        mkdir -p "/sys/fs/cgroup/$CGROUP-n$1"
    else
        for hierarchy in /sys/fs/cgroup/*/; do mkdir -p "$hierarchy$CGROUP-n$1"; done
    fi
}

# The link goes first, so that no peer sees its connections closed.
power_off() {
    ip link delete "port$1"
    kill -KILL "${init[$1]}"
    eventually test ! -e "/proc/${init[$1]}"
}

# on MACHINE SCRIPT: runs it after the machine's profile.
on() {
    NAME=n$1 IP=10.0.0.$1 nsenter --target "${init[$1]}" --net --uts --mount --pid --wd \
        bash -euo pipefail -c "${profile[$1]:-}"$'\n'"$2"
}

# start MACHINE SCRIPT [FLAG...]: runs a store, a server or an agent in the background, with its log in nN.log.
start() {
    local machine=$1 script=$2
    shift 2
    [ ! -e "n$machine.log" ] || cat "n$machine.log" >>"n$machine.earlier"
    rm -f "n$machine".{log,status}
    touch "n$machine.log"
    script=$(sed -E 's/^fairlead (store|server|agent)/exec &/' <<<"$script")
    { on "$machine" "echo \$\$ >n$machine.pid; $script ${*@Q}" && echo 0 >"n$machine.status" || echo $? >"n$machine.status"; } \
        >>"n$machine.log" 2>&1 &
}

# start_node MACHINE SCRIPT [FLAG...]: with the test's image and cgroup, and without eviction from this machine's full disk.
start_node() {
    start "$@" --image-archive="$PWD/web.tar" --nodeagent-arg={--cgroup-root="/$CGROUP-n$1",--eviction-hard='memory.available<1Mi'}
}

has_logged_or_ended() { grep -qF -- "$2" "n$1.log" || [ -s "n$1.status" ]; }
logs() {
    eventually has_logged_or_ended "$@"
    grep -qF -- "$2" "n$1.log" || fail "n$1 has exited without logging: $2"
}
# The process ID of a component that machine $1 has started last.
component() { grep -a "started a component.*\"$2\"" "n$1.log" | tail -n 1 | grep -o '"pid": *[0-9]*' | tr -dc 0-9; }
signal() { on "$2" "kill -$1 \$(cat n$2.pid)"; }
exits_with() {
    eventually test -s "n$1.status"
    [ "$(cat "n$1.status")" = "$2" ] || fail "n$1 has exited with status $(cat "n$1.status"), not $2"
}

# prints MACHINE SCRIPT OUTPUT: succeeds if the script prints exactly that, with lines joined by spaces.
prints() {
    local output
    output=$(on "$1" "$2" | xargs) || return
    [ "$output" = "$3" ] || { echo "expected '$3', got '$output'" >&2; return 1; }
}

# rejects MACHINE SCRIPT TEXT: the script must fail with this text.
rejects() {
    if on "$1" "$2" >rejected.out 2>&1 || ! grep -qF -- "$3" rejected.out; then
        fail "expected the error '$3' from $2: $(cat rejected.out)"
    fi
}

readonly READY_NODES="kubectl get nodes --no-headers | awk '\$2 == \"Ready\" { print \$1 }'"

# first_server [FLAG...]: boots three machines, and starts a server on n1.
first_server() {
    build_image
    for machine in 1 2 3; do boot $machine; done
    start_node 1 "$(manual cluster/setup.md 'fairlead server')" "$@"
    logs 1 'the server is ready'
    on 1 "$(manual cluster/setup.md KUBECONFIG=)" >/dev/null
    profile[1]=$(manual cluster/setup.md KUBECONFIG= | grep ^export)
}

deploy() {
    eventually prints 1 "$READY_NODES" 'n1 n2 n3'
    eventually prints 1 "kubectl get nodes -o jsonpath='{..taints}'" ''
    on 1 "$(manual cluster/setup.md 'create deployment')" >/dev/null
}

# add_agents [FLAG...]: starts agents on n2 and n3.
add_agents() {
    TOKEN=$(on 1 "$(manual cluster/setup.md agent-token)")
    for machine in 2 3; do start_node $machine "$(manual cluster/setup.md 'fairlead agent')" "$@"; done
    for machine in 2 3; do logs $machine 'the agent is ready'; done
}

stop() {
    signal TERM "$1"
    exits_with "$1" 0
}

# set_address MACHINE ADDRESS: as a DHCP client does with a new lease.
set_address() { on "$1" "ip -4 address flush dev eth0; ip address add $2/24 dev eth0; ip route add default via 10.0.0.254"; }

# Succeeds if machines 1 to 3 reach each pod of the Deployment at its address, and the apiserver reaches its node.
pods_are_reached() {
    local pods pod address machine
    pods=$(on 1 'kubectl get pods -l app=web --no-headers -o custom-columns=:metadata.name,:status.podIP') || return
    while read -r pod address; do
        for machine in 1 2 3; do prints $machine "curl -fsS -m 2 http://$address" "$pod" || return; done
        prints 1 "kubectl logs --request-timeout=5s $pod" "$pod" || return
    done <<<"$pods"
}

# Boots machines 1 to 3, and gives them the certificates and the configuration of docs/store/production.md.
configure_members() {
    for machine in 1 2 3; do boot $machine; done
    on 1 "$(manual store/production.md 'certs init')" >/dev/null
    for machine in 1 2 3; do
        on $machine "$(manual store/production.md 'certs member'); cp ca.crt \$NAME.crt \$NAME.key /etc/fairlead" >/dev/null
        on $machine "$(manual store/production.md 'cat >')"
        profile[machine]=$(manual store/production.md 'export ETCDCTL_ENDPOINTS')
    done
    STORE_COMMAND=$(manual store/production.md 'fairlead store')
}

start_members() {
    for machine in 1 2 3; do start $machine "$STORE_COMMAND"; done
    for machine in 1 2 3; do logs $machine 'ready to serve client requests'; done
}
