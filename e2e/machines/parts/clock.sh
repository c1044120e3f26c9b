# docs/cluster/setup.md: clocks that are unset or ahead, and are then corrected. libfaketime reads the offset from the file `offset`.
library=$(compgen -G '/usr/lib*/*/faketime/libfaketimeMT.so.1') || fail 'there is no libfaketime'
readonly FAKED="export LD_PRELOAD=$library FAKETIME_TIMESTAMP_FILE=$PWD/offset FAKETIME_CACHE_DURATION=1 FAKETIME_DONT_FAKE_MONOTONIC=1"$'\n'
set_clock() { echo "$1" >offset.new; mv offset.new offset; }
# Waits until a node has a serving certificate that begins in the future. That is the last one it requests.
is_certified_ahead() {
    local begins
    begins=$(openssl x509 -noout -startdate -in "$(echo n"$1"/var/lib/fairlead/*/pki/node)/kubelet-server-current.pem") || return
    (($(date -d "${begins#*=}" +%s) > $(date +%s)))
}
# works NAME MACHINE...: a new pod runs on each, and finds a new Service.
works() {
    local name=$1 machine
    eventually on 1 "kubectl create service clusterip $name --tcp=80"
    for machine in "${@:2}"; do
        eventually on 1 "kubectl run $name$machine --image=\$IMAGE --overrides='{\"spec\": {\"nodeName\": \"n$machine\"}}'"
        eventually on 1 "kubectl exec $name$machine -- busybox nslookup -type=a $name.default.svc.cluster.local. | grep ^Name:"
    done
}
build_image
for machine in 1 2; do boot $machine; done
profile[1]=$(manual cluster/setup.md KUBECONFIG= | grep ^export)

step 'the first start waits in 1970'
set_clock "-$(($(date +%s) - 600))"
start_node 1 "${FAKED}fairlead server"
logs 1 'waiting for the clock'
[ ! -e n1/var/lib/fairlead/server/cluster.json ]

step 'it goes on 10 days ahead, and the server restarts with the right time'
set_clock +10d
logs 1 'the server is ready'
eventually is_certified_ahead 1
stop 1
set_clock +0
start_node 1 "${FAKED}fairlead server"
logs 1 'the server is ready'
works restarted 1

step 'a server and an agent jump 400 days ahead, and back'
TOKEN=$(on 1 "$(manual cluster/setup.md agent-token)")
start_node 2 "$FAKED$(manual cluster/setup.md 'fairlead agent')"
logs 2 'the agent is ready'
set_clock +400d
for machine in 1 2; do eventually is_certified_ahead $machine; done
set_clock +0
works jumped 1 2
eventually prints 1 "$READY_NODES" 'n1 n2'

step "a node whose clock is ahead shows the logs of a deleted namespace, but not to a new one of that name"
stop 2
start_node 2 "$(manual cluster/setup.md 'fairlead agent')"
logs 2 'the agent is ready'
set_clock -1h
# run_pod NAME: it prints its name on n2.
run_pod() {
    eventually on 1 "kubectl run $1 -n shop --image=\$IMAGE --overrides='{\"spec\": {\"nodeName\": \"n2\"}}'"
    eventually on 1 "fairlead logs -n shop | grep $1"
}
eventually on 1 'kubectl create namespace shop'
run_pod earlier
printed=$(on 1 'kubectl logs -n shop earlier --timestamps' | cut -d' ' -f1)
on 1 'kubectl delete namespace shop --timeout=180s' >/dev/null
eventually on 1 'fairlead logs -n shop | grep earlier'
created=$(on 1 'kubectl create namespace shop -o jsonpath={.metadata.creationTimestamp}')
[[ $printed > $created ]] || fail "the line of $printed is not ahead of the namespace of $created"
run_pod later
on 1 'fairlead logs -n shop' >shown
! grep earlier shown || fail 'the new namespace shows the logs of the earlier one'
