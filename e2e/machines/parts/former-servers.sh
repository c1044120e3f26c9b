# docs/cluster/setup.md: an agent forgets a removed server and the one from before a restore, but not one that is only down.
# shellcheck shell=bash
# shellcheck disable=SC2034 # machines.sh reads the profiles.
readonly DATA=/var/lib/fairlead/server
knows() { prints 3 'sort /var/lib/fairlead/agent/pki/node.kubeconfig.servers' "$*"; }
serve() {
    start "$1" 'fairlead server --disable-agent' "${@:2}"
    logs "$1" 'the server is ready'
}
build_image
for machine in 1 2 3 4 5; do boot "$machine"; done
serve 1
for machine in 2 4; do serve "$machine" --server https://10.0.0.1:6443 --token-file "n1$DATA/server-token"; done
start_node 3 "fairlead agent --server https://10.0.0.1:6443 --token-file n1$DATA/agent-token"
logs 3 'the agent is ready'
eventually knows 10.0.0.{1,2,4}:6443

step 'a server is down, and is then removed'
stop 4
sleep 25
knows 10.0.0.{1,2,4}:6443
on 1 'fairlead remove-server n4' >/dev/null
eventually knows 10.0.0.{1,2}:6443

step 'the cluster is restored on a new machine'
on 1 "$(manual cluster/setup.md 'snapshot save')" &>>commands.log
for machine in 1 2 3; do stop "$machine"; done
on 5 "$(manual runbooks/restore-cluster.md --restore-keys)" &>>commands.log
serve 5
profile[5]=$(manual cluster/setup.md KUBECONFIG= | grep ^export)
start_node 3 'fairlead agent --server https://10.0.0.5:6443'
eventually knows 10.0.0.5:6443

step 'the old servers return, and the new one restarts'
for machine in 1 2; do start "$machine" 'fairlead server --disable-agent'; done
for machine in 1 2; do logs "$machine" 'the server is ready'; done
stop 5
sleep 15
prints 3 'ss -Htn state established dport = 6443' ''
serve 5
eventually prints 5 "$READY_NODES" n3
knows 10.0.0.5:6443
