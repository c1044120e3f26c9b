# docs/cluster/setup.md: names, pod ranges and addresses that change under a cluster; the machine's resolver; a shutdown; uninstalling.
field() { echo "kubectl get $1 -o jsonpath='{$2}'"; }
first_server
TOKEN=$(on 1 "$(manual cluster/setup.md agent-token)")

step 'two agents with one name'
# The paused controllers sign no certificate, so both agents find the name free.
controllers=$(component 1 controllers)
on 1 "kill -STOP $controllers"
for machine in 2 3; do start_node $machine "$(manual cluster/setup.md 'fairlead agent')" --node-name=twin; done
for machine in 2 3; do logs $machine 'started a component'; done
on 1 "kill -CONT $controllers"
eventually test -s n2.status -o -s n3.status
if [ -s n2.status ]; then loser=2 winner=3; else loser=3 winner=2; fi
exits_with $loser 1
logs $loser 'already has a node named twin'
! grep -q 'the agent is ready' n$loser.log || fail 'both agents were ready'
logs $winner 'the agent is ready'
prints 1 "$(field 'node twin' '..addresses[0].address')" 10.0.0.$winner

step 'uninstalling one, and the other under its own name'
stop $winner
on $winner "$(manual install.md 'fairlead uninstall')" >/dev/null
prints $winner 'find /var/lib /var/log -mindepth 1 ! -name fairlead; nft list tables' ''
add_agents
# Its pod range becomes the lowest free one.
on 1 'kubectl delete node twin' >/dev/null
deploy

step 'a deleted Node comes back with another pod range'
old=$(on 1 "$(field 'node n3' .spec.podCIDR)")
on 1 'kubectl delete node n3 --wait=false' >/dev/null
eventually on 1 "$(field 'node n3' .spec.podCIDR) | grep -vxF $old"
eventually pods_are_reached
eventually on 1 'fairlead net status'

step "an agent's address changes while it runs"
containers=$(on 1 "$(field pods ..containerID)")
set_address 2 10.0.0.12
eventually prints 1 "$(field 'node n2' '..addresses[0].address')" 10.0.0.12
eventually prints 1 "$(field 'pods --field-selector spec.nodeName=n2' ..hostIP)" 10.0.0.12
eventually pods_are_reached

step 'with --node-ip, the node is not ready instead'
stop 3
start_node 3 'fairlead agent' --node-ip=10.0.0.3
logs 3 'the agent is ready'
set_address 3 10.0.0.13
eventually on 1 "$(field 'node n3' ..message) | grep 'has lost the node.s address 10.0.0.3'"
prints 1 "$READY_NODES" 'n1 n2'

step 'the only server gets another address'
for machine in 1 2 3; do stop $machine; done
set_address 1 10.0.0.11
rejects 1 'fairlead server' 'start the server with --node-ip'
rejects 1 'fairlead server --node-ip 10.0.0.99' "lacks the server's address 10.0.0.99"
start_node 1 "NEW_IP=10.0.0.11"$'\n'"$(manual cluster/setup.md 'server --node-ip')"
logs 1 'the server is ready'
stop 1
start_node 1 'fairlead server'
logs 1 'the server is ready'
prints 1 "$(manual cluster/setup.md store.env) | cut -d, -f4,5" 'https://10.0.0.11:2380, https://10.0.0.11:2379'
for machine in 2 3; do start_node $machine 'fairlead agent --server https://10.0.0.11:6443'; done
eventually prints 1 "$READY_NODES" 'n1 n2 n3'
eventually pods_are_reached
eventually prints 1 "$(field 'endpointslice kubernetes' '..addresses[0]')" 10.0.0.11
prints 1 "$(field pods ..containerID)" "$containers"

step 'a LoadBalancer Service without a pool and without servicelb'
stop 1
start_node 1 'fairlead server' --disable=servicelb
logs 1 'the server is ready'
on 1 'kubectl expose deployment web --port=80 --type=LoadBalancer' >/dev/null
eventually on 1 'kubectl get events --field-selector involvedObject.name=web | grep -e --load-balancer-pool'

step 'systemd-resolved'
on 2 'echo nameserver 127.0.0.53 >/etc/resolv.conf
    mkdir -p /run/systemd/resolve; echo nameserver 10.0.0.253 >/run/systemd/resolve/resolv.conf'
on 1 'kubectl apply -f -' >/dev/null <<END
apiVersion: v1
kind: Pod
metadata: {name: tidy}
spec:
  nodeName: n2
  dnsPolicy: Default
  volumes: [{name: notes, hostPath: {path: /var/backups}}]
  initContainers:
  - name: sidecar
    image: $IMAGE
    restartPolicy: Always
    command: [busybox, sleep, inf]
    volumeMounts: [{name: notes, mountPath: /notes}]
    lifecycle: {preStop: {exec: {command: [busybox, sh, -c, 'echo sidecar >>/notes/stopped']}}}
  containers:
  - name: main
    image: $IMAGE
    volumeMounts: [{name: notes, mountPath: /notes}]
    lifecycle: {preStop: {exec: {command: [busybox, sh, -c, 'busybox sleep 1; echo main >>/notes/stopped']}}}
END
eventually prints 1 'kubectl exec tidy -c main -- busybox cat /etc/resolv.conf' 'nameserver 10.0.0.253'

step 'pods are stopped as at a shutdown, and return'
rejects 2 'fairlead stop-pods' 'another node agent is using'
stop 2
prints 2 'fairlead stop-pods' 'Stopped 2 pods of /var/lib/kubelet.'
rejects 2 'fairlead stop-pods --root-dir /absent --root-dir /var/lib/kubelet' 'Stopped 0 pods of /var/lib/kubelet.'
prints 2 'cat /var/backups/stopped' 'main sidecar'
eventually on 2 '! grep -qsx fairlead-shim /proc/[0-9]*/comm'
start_node 2 'fairlead agent'
eventually prints 1 "$(field 'pod tidy' ..restartCount)" '1 1'
eventually pods_are_reached
