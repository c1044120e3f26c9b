# docs/cluster/setup.md: wrong settings, crashes, systemd's notification and the renewal of certificates.
first_server
TOKEN=$(on 1 "$(manual cluster/setup.md agent-token)")
server_token=$(on 1 "$(manual cluster/setup.md server-token)")
agent='fairlead agent --server https://10.0.0.1:6443'

step 'wrong settings'
rejects 2 'fairlead agent' 'needs --server and --token'
rejects 2 "$agent --token ${TOKEN%?}" 'the token is malformed'
rejects 2 "$agent --token ${TOKEN%.*}.0000000000000000" 'rejects the token'
rejects 2 "$agent --token fairlead1.agent.$(printf %064d 0).${TOKEN: -23}" 'is not the one in the token'
rejects 2 "$agent --token $server_token" 'this token is for servers'
rejects 2 "fairlead server --server https://10.0.0.1:6443 --token $TOKEN" 'this token is for agents'
rejects 2 "fairlead server --token $server_token" 'needs both --server and --token'
rejects 2 'fairlead server --cluster-cidr 10.0.0.0/16' "contains the machine's address"
rejects 2 'fairlead server --nodeagent-arg=--no-such-flag' 'cannot configure the node agent: unknown flag'
rejects 2 "fairlead agent --server https://10.0.0.3:6443 --token $TOKEN --join-timeout 1s" 'cannot reach https://10.0.0.3:6443'
eventually prints 1 "$READY_NODES" n1
rejects 2 "$agent --token $TOKEN --node-name n1" 'already has a node named n1'
rejects 1 'fairlead server' 'is in use by another server'
rejects 1 'fairlead server --data-dir other' 'the store cannot listen on 10.0.0.1:2379'
rejects 3 "$agent --token $TOKEN --nodeagent-arg=--root-dir=/dev/null/kubelet" '`fairlead nodeagent` failed to start 5 times'
rejects 3 'fairlead agent --node-name other' 'was set up with --node-name n3'

step 'agents that start from variables and from their state, and notify systemd'
python3 -c 'import socket; s = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM); s.bind("notify"); print(s.recv(99).decode())' >notified &
eventually test -S notify
echo "$TOKEN" >token
start_node 2 $'export NOTIFY_SOCKET=$PWD/notify FAIRLEAD_SERVER=https://10.0.0.1 FAIRLEAD_TOKEN_FILE=token\nfairlead agent'
start_node 3 'fairlead agent' --disable=proxy
eventually grep -qx READY=1 notified
deploy
pods='kubectl get pods -o jsonpath={..containerID}'
containers=$(on 1 "$pods")
eventually on 2 'nft list table inet fairlead-proxy'
rejects 3 'nft list table inet fairlead-proxy' 'No such file'

step 'components that are killed'
for name in store apiserver controllers scheduler nodeagent; do
    pid=$(component 1 $name)
    on 1 "kill -KILL $pid"
    is_restarted() { [ "$(component 1 $name)" != "$pid" ]; }
    eventually is_restarted
done
eventually on 1 'kubectl get --raw /readyz'

step 'a server and an agent that are killed, and restart in the wrong order'
resolves() { on "$1" 'busybox nslookup -type=a kubernetes.default.svc.cluster.local. 169.254.20.10 | grep ^Name: >/dev/null'; }
for machine in 1 2; do eventually resolves $machine; done
signal KILL 1
signal KILL 2
eventually on 1 "! kill -0 $(component 1 store) && ! kill -0 $(component 1 apiserver)"
for machine in 1 2; do
    eventually on $machine "! kill -0 $(component $machine nodeagent)"
    resolves $machine
done
start_node 2 'fairlead agent'
logs 2 'the agent is ready'
start_node 1 'fairlead server'
logs 1 'the server is ready'
prints 1 "$pods" "$containers"
for machine in 1 2; do logs $machine 'adopted the data plane process'; done
on 1 'kubectl scale deployment web --replicas=6' >/dev/null
eventually prints 1 'kubectl get deployment web -o jsonpath={.status.readyReplicas}' 6
prints 1 "kubectl get pods -o jsonpath='{..restartCount}'" '0 0 0 0 0 0'

step 'a revoked token, which a restart does not bring back'
id=${TOKEN: -23:6}
on 1 "kubectl delete secret -n kube-system bootstrap-token-$id" >/dev/null
signal TERM 1
signal TERM 3
exits_with 1 0
exits_with 3 0
start_node 1 'fairlead server'
logs 1 'the server is ready'
rejects 3 "$agent --token $TOKEN --data-dir other --node-name n4" 'rejects the token'
signal TERM 1
exits_with 1 0

step 'a server whose node agent cannot start'
start 1 'fairlead server' --nodeagent-arg=--root-dir=/dev/null/kubelet
has_failed_five_times() { (($(grep -ac 'restarting it.*cannot use --root-dir' n1.log) >= 5)); }
eventually has_failed_five_times
eventually on 1 'kubectl get --raw /readyz'
signal TERM 1
exits_with 1 0

step 'a lost store'
mv n1/var/lib/fairlead/server/store lost
rejects 1 'fairlead server' 'has lost its store'

step 'a cluster that outlives its first certificates'
start 3 'fairlead server' --disable-agent --certificate-lifetime=30s
logs 3 'the server is ready'
profile[3]=${profile[1]}
on 3 'cp $KUBECONFIG first.kubeconfig; kubectl --kubeconfig first.kubeconfig get nodes' &>/dev/null
has_expired() { on 3 'kubectl --kubeconfig first.kubeconfig get --raw /api 2>&1 || true' | grep -q 'logged in'; }
eventually has_expired
logs 3 "renewed this server's certificates"
eventually on 3 'kubectl create deployment web --image=$IMAGE'
eventually prints 3 "kubectl get pods -o jsonpath='{..conditions[0].reason}'" Unschedulable
