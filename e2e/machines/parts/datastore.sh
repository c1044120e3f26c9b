# The manual's three members carry servers (docs/cluster/external-store.md), and then separate components (docs/cluster/components.md).
# The chaos suite judges the members while each cluster works.
. "$TESTS/application.sh"
. "$TESTS/chaos.sh"
prepare_machines
members=$(on 1 'etcdctl member list')

# Judges the store while a Deployment is scaled up and down.
judge_at_work() {
    on $KUBECTL 'kubectl create deployment busy --image=$IMAGE' >/dev/null
    touch busy
    on $KUBECTL 'for turn in $(seq 300); do
        [ -e busy ] || break
        kubectl scale deployment busy --replicas=$((turn % 3)) --request-timeout=10s || true
        sleep 2
    done' &>busy.log &
    local scaling=$!
    judge_store
    rm busy
    wait $scaling
    [ "$(grep -c scaled busy.log)" -ge 5 ]
}

step 'two servers and an agent'
for machine in 4 5; do
    on $machine "cp ca.crt kubernetes.{crt,key} /etc/fairlead; $(manual cluster/external-store.md 'cat >')"
    profile[machine]=$(manual cluster/setup.md KUBECONFIG= | grep ^export)
done
start_node 4 "$(manual cluster/setup.md 'fairlead server')"
logs 4 'the server is ready'
TOKEN=$(on 4 "$(manual cluster/setup.md server-token)")
start_node 5 "$(manual cluster/setup.md 'fairlead server --server' | sed s/10.0.0.1/10.0.0.4/)"
logs 5 'the server is ready'
boot 6
TOKEN=$(on 4 "$(manual cluster/setup.md agent-token)")
start_node 6 "$(manual cluster/setup.md 'fairlead agent' | sed s/10.0.0.1/10.0.0.4/)"
logs 6 'the agent is ready'
deploy_application first n5
deploy_application second n6
check_application first second

step 'the chaos suite beside the servers'
judge_at_work
check_application second first

step 'the CAs are rotated'
on 5 'fairlead certificate rotate-ca --timeout 3m; fairlead certificate rotate-ca --finish --timeout 3m' >rotation.log
! grep -q 'each must run' rotation.log || fail 'a healthy rotation gives advice'
grep -q 'all other client certificates' rotation.log

step 'the first server is lost'
power_off 4
KUBECTL=5
deploy_application third n6
check_application third first

step 'removing and uninstalling leave the store as it is'
on 5 'fairlead remove-server n4' >/dev/null
stop 5
on 5 'fairlead uninstall --yes' >/dev/null
[ "$(on 1 'etcdctl member list')" = "$members" ]
prints 1 'etcdctl get --keys-only /registry/deployments/default/third' /registry/deployments/default/third

step 'separate components'
for machine in 5 6; do power_off $machine; done
rm -r n4 n5
on 1 "$(manual cluster/external-store.md 'etcdctl del')" >/dev/null
for machine in 4 5; do boot $machine; done
KUBECTL=4
start_control_plane
for machine in 4 5; do run_nodeagent $machine; done
deploy_application first n4
deploy_application second n5
check_application first second

step 'the chaos suite beside the components'
judge_at_work
check_application second first

step 'an old backup in mid-run is a violation'
judge_restore
