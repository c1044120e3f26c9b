# docs/cluster/provisioning.md and docs/cluster/secrets-and-keys.md: five machines start at once from their files, and rotate their keys under load.
readonly DATA=/var/lib/fairlead/server
export SERVER_TOKEN=token-of-the-servers AGENT_TOKEN=token-of-the-agents
build_image
mkdir outside
issue() { openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj "/CN=$1" -keyout "outside/$1.key" -out "outside/$1.crt" "${@:2}" 2>/dev/null; }
issue ca
issue server -CA outside/ca.crt -CAkey outside/ca.key -addext subjectAltName=IP:10.0.0.254 -addext basicConstraints=CA:FALSE
python3 "$TESTS/outside.py" &>outside.out &

step 'one file for each machine'
for machine in 1 2 3 4 5; do
    boot $machine
    if ((machine <= 3)); then on $machine "$(manual cluster/provisioning.md agent-token:)"; else on $machine "$(manual cluster/provisioning.md node-label:)"; fi
    echo "kubelet-arg: [cgroup-root=/$CGROUP-n$machine, eviction-hard=memory.available<1Mi]" >>n$machine/etc/fairlead/config.yaml
    # The first mirror is down.
    cat >n$machine/etc/fairlead/registries.yaml <<END
mirrors: {registry.test: {endpoint: ["https://10.0.0.254:5001", "https://10.0.0.254:5000"]}}
configs: {"10.0.0.254:5000": {tls: {ca_file: $PWD/outside/ca.crt}}}
END
done
for machine in 2 3; do on $machine "$(manual cluster/provisioning.md "echo 'server:")"; done
printf 'node-taint: [dedicated=store:NoSchedule]\netcd-expose-metrics: true\n' >>n3/etc/fairlead/config.yaml
echo 'secret-encryption: true' >misspelt.yaml
rejects 1 'fairlead server --config misspelt.yaml' 'misspelt.yaml: unknown key "secret-encryption"'
[ ! -e n1$DATA ]
mkdir -p n1$DATA/manifests
cp "$TESTS/production.yaml" n1$DATA/manifests
echo 'kind: [' >n1$DATA/manifests/broken.yaml

step 'all start at once'
roles=([1]=server server server agent agent)
for machine in 5 4 3 2 1; do start $machine "fairlead ${roles[machine]}"; done
for machine in 1 2 3 4 5; do logs $machine "the ${roles[machine]} is ready"; done
profile[1]="export KUBECONFIG=$DATA/admin.kubeconfig; . $DATA/store.env"
eventually prints 1 "$READY_NODES" 'n1 n2 n3 n4 n5'
eventually prints 1 'kubectl get nodes -l node-role.kubernetes.io/control-plane=true -o name' 'node/n1 node/n2 node/n3'
eventually prints 1 "kubectl get nodes -o jsonpath='{..taints[*].key}'" dedicated
prints 4 'curl -fsS http://10.0.0.3:2381/metrics | grep ^etcd_server_has_leader' 'etcd_server_has_leader 1'
rejects 4 'curl -fsS http://10.0.0.2:2381/metrics' 'curl: (7)'
[ "$(stat -c %a n1$DATA)" = 700 ]

step 'the manifests, the mirror, the LoadBalancer and the Ingress'
logs 1 'broken.yaml'
eventually prints 1 'kubectl get deployment web -o jsonpath={.status.readyReplicas}' 2
eventually prints 1 "kubectl get service web -o jsonpath='{..ingress[*].ip}'" "$(echo 10.0.0.{1..5})"
for machine in 1 2 3 4 5; do
    for url in 10.0.0.$machine:8080 10.0.0.$machine/app/index.html; do eventually curl -fsS -m 5 -H 'Host: web.test' "http://$url"; done
done
rejects 4 "curl -fsS -H 'Host: web.test' http://10.0.0.5/app/index.html" 403
pod=$(on 1 "kubectl get pods -o jsonpath='{.items[0].metadata.name}'")
for machine in 1 2 3; do
    eventually on 1 "kubectl -s https://10.0.0.$machine:6443 get --raw /apis/extra.test/v1/things; kubectl logs $pod"
done
echo '{apiVersion: v1, kind: ConfigMap, metadata: {name: repaired}}' >n1$DATA/manifests/broken.yaml
eventually on 1 'kubectl delete configmap repaired'

step 'rotations under load'
on 1 'kubectl create secret generic precious --from-literal=value=only-in-a-secret
    kubectl create configmap plain --from-literal=value=only-in-a-configmap
    kubectl create clusterrolebinding load --clusterrole=cluster-admin --serviceaccount=default:default' >/dev/null
cp -r n1$DATA/{admin.kubeconfig,cluster.json,pki} outside
python3 "$TESTS/load.py" outside/pki/ca.crt "$(on 1 'kubectl create token default')" "/api/v1/namespaces/default/pods/$pod/log" &>load.log &
load=$!
on 2 "$(manual cluster/secrets-and-keys.md rotate-ca)" &>>commands.log
on 1 'kubectl --kubeconfig outside/admin.kubeconfig get nodes' >/dev/null
step 'the new CAs sign'
on 3 "$(manual cluster/secrets-and-keys.md --finish)" &>>commands.log
step 'the old CAs are retired'
on 1 "$(manual cluster/secrets-and-keys.md rotate-keys)" &>>commands.log
touch stop-load
wait $load
step "$(cat load.log)"
prints 2 "$(manual cluster/secrets-and-keys.md status)" 'Encryption: enabled Active key: key-2 Secrets not under it: 0 Rotation: none'
prints 1 "$READY_NODES" 'n1 n2 n3 n4 n5'
rejects 1 'kubectl get configmap repaired' NotFound
for machine in 1 2 3 4 5; do
    port=$((machine <= 3 ? 6443 : 10250))
    rejects 1 "curl -fksS --cert outside/pki/admin.crt --key outside/pki/admin.key https://10.0.0.$machine:$port/metrics" 401
done
rejects 1 'curl -fksS --cert outside/pki/store.crt --key outside/pki/store.key https://10.0.0.1:2379/version' curl:
on 1 'kubectl get configmaps -A -o json' >configmaps.json
for ca in ca front-proxy-ca; do
    grep -qF -- "$(tail -n 3 n1$DATA/pki/$ca.crt | head -n 1)" configmaps.json
    ! grep -qF -- "$(tail -n 3 outside/pki/$ca.crt | head -n 1)" configmaps.json || fail "the old $ca is still published"
done

step 'a backup holds no Secret in clear, and restores with the cluster.json from before the rotations'
on 1 "$(manual cluster/setup.md 'snapshot save')" &>>commands.log
encoded=$(printf only-in-a-secret | base64)
grep -qa only-in-a-configmap backup.db
! grep -qaE "only-in-a-secret|$encoded|PRIVATE KEY|secretbox:v1:key-1" backup.db || fail 'the backup reveals a secret'
for machine in 1 2 3; do power_off $machine; done
rm -r n1/var/lib/*
cp outside/cluster.json .
profile[1]="export KUBECONFIG=$DATA/admin.kubeconfig"
boot 1
on 1 "$(manual runbooks/restore-cluster.md --restore-keys)" &>>commands.log
start 1 'fairlead server'
logs 1 'the server is ready'
prints 1 'kubectl get secret precious -o jsonpath={.data.value}' "$encoded"
eventually prints 1 "kubectl logs $pod" "$pod"
