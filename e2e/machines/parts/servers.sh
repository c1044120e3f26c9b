# docs/cluster/setup.md: three servers and an agent; an interrupted join, a lost server, its replacement, a repair and a restore.
. "$TESTS/application.sh"
KUBECTL=1
readonly MEMBERS='etcdctl member list | cut -d, -f3,6 | sort' JOIN='fairlead server --server'
first_server
profile[1]+=$'\n'$(manual cluster/setup.md store.env | head -n 1)
TOKEN=$(on 1 "$(manual cluster/setup.md server-token)")

step 'a join that is interrupted after the learner was added, and one that waits for it'
# The flag keeps the store from starting, so the join cannot finish before the signal. The server may give up first.
start_node 2 "$(manual cluster/setup.md "$JOIN")" --store-arg=--listen-peer-urls=https://10.0.0.99:2380
logs 2 'started a component'
signal KILL 2 || true
eventually test -s n2.status
start_node 3 "$(manual cluster/setup.md "$JOIN")"
logs 3 'is still joining'
start_node 2 'fairlead server'
for machine in 2 3; do logs $machine 'the server is ready'; profile[machine]=${profile[1]}; done
on 1 "$(manual cluster/setup.md store.env)" >/dev/null
eventually prints 1 "$MEMBERS" 'n1, false n2, false n3, false'
deploy

step 'n2 gets another address'
stop 2
set_address 2 10.0.0.12
start_node 2 "NEW_IP=10.0.0.12"$'\n'"$(manual cluster/setup.md 'server --node-ip')"
eventually on 1 "NEW_IP=10.0.0.12; $(manual cluster/setup.md 'member update')"
logs 2 'the server is ready'
eventually pods_are_reached

step 'an agent that joins through n3'
boot 4
start_node 4 "fairlead agent --server https://10.0.0.3:6443 --token $(on 3 "$(manual cluster/setup.md agent-token)")"
logs 4 'the agent is ready'
eventually prints 1 "$READY_NODES" 'n1 n2 n3 n4'
runs_on_agent() {
    eventually on 1 "kubectl get pod $1 || kubectl run $1 --image=\$IMAGE --overrides='{\"spec\": {\"nodeName\": \"n4\"}}'"
    eventually prints 1 "kubectl logs $1" "$1"
}

step 'n3 loses power'
power_off 3
logs 4 'failing over'
runs_on_agent after-the-loss

step 'its replacement'
rm -r n3/var/lib/*
profile[3]=''
boot 3
rejects 3 "$(manual cluster/setup.md "$JOIN") --node-name other" 'the store already has a member "n3"'
on 1 "$(manual cluster/setup.md 'member replace')" &>replace.log
start_node 3 "$(manual cluster/setup.md "$JOIN")"
logs 3 'the server is ready'
eventually prints 1 "$MEMBERS" 'n1, false n2, false n3, false'
on 1 'kubectl scale deployment web --replicas=5' >/dev/null
eventually prints 1 "kubectl get deployment web -o jsonpath='{.status.replicas} {.status.readyReplicas}'" '5 5'

step 'the store of n3 is damaged, and repaired from its peers'
signal TERM 3
eventually test -s n3.status
on 3 'rm /var/lib/fairlead/server/store/member/state/CURRENT'
rejects 3 'fairlead doctor --data-dir /var/lib/fairlead/server' 'state/CURRENT'
eventually on 1 'etcdctl endpoint health'
on 3 'fairlead member repair --data-dir /var/lib/fairlead/server --no-wait' &>repair.log
start_node 3 'fairlead server'
on 3 'fairlead member repair --data-dir /var/lib/fairlead/server' &>>repair.log
logs 3 'the server is ready'
eventually prints 1 "$MEMBERS" 'n1, false n2, false n3, false'
on 1 'ls /var/lib/fairlead/server/backups | grep -v rev1.db' >/dev/null

step 'a backup, and its restore on an empty machine'
deploy_application notes n2
eventually on 1 "kubectl exec deployment/notes -- busybox sh -c 'echo kept >/www/note'"
on 1 "kubectl create configmap saved; $(manual cluster/setup.md 'snapshot save'); kubectl create configmap later" &>backup.log
# n2 keeps its data and its pods.
stop 2
for machine in 1 3; do power_off $machine; done
rm -r n[13]/var/lib/*
profile=()
boot 1
restore_began=$(date +%s)
on 1 "$(manual runbooks/restore-cluster.md --restore-keys)" &>>backup.log
start_node 1 'fairlead server'
logs 1 'the server is ready'
profile[1]=$(manual runbooks/restore-cluster.md 'export KUBECONFIG' | grep ^export)$'\n'$(manual cluster/setup.md store.env | head -n 1)
prints 1 'kubectl get configmaps -o name' 'configmap/kube-root-ca.crt configmap/saved'
restored=$(on 1 "kubectl get --raw /api/v1/namespaces/default/configmaps | grep -o 'resourceVersion\":\"[0-9]*' | sed -n '1s/.*\"//p'")
((restored / 1000000 >= restore_began))
runs_on_agent after-the-restore

step 'an old server joins again with its volumes, and is then removed'
on 1 "$(manual runbooks/restore-cluster.md 'delete node')" >/dev/null
on 2 "$(manual runbooks/restore-cluster.md server.old)" &>reset.log
grep -q 'Removed [1-9][0-9]* pods' reset.log
set_address 2 10.0.0.2
# With two members, the quorum needs this server's store, although its scheduler cannot start.
start_node 2 "$(manual cluster/setup.md "$JOIN")" --scheduler-arg=--kubeconfig=/absent
logs 2 'the server is ready'
logs 2 '"pause":"3.2s"'
eventually prints 1 'kubectl exec deployment/notes -- busybox cat /www/note' kept
eventually prints 1 "$READY_NODES" 'n1 n2 n4'
eventually on 1 "$(manual runbooks/restore-cluster.md 'fairlead doctor')"
grep -q '2 of 2 voting members have a leader' attempt.out
eventually on 1 'etcdctl member remove $(etcdctl member list | grep n2 | cut -d, -f1)'
logs 2 'this server has been removed'
exits_with 2 1
