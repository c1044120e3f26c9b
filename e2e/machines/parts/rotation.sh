# docs/cluster/secrets-and-keys.md: encryption for an existing cluster; rotations while machines are away; removing a server; an older backup.
readonly DATA=/var/lib/fairlead/server STATUS='fairlead secrets-encrypt status' JOIN='fairlead server --server'
encoded=$(printf only-in-a-secret | base64)
has_secret() { prints 1 "kubectl -s https://10.0.0.$1:6443 get secret precious -o jsonpath={.data.value}" "$encoded"; }
# provider FILE PROVIDERS
provider() { echo "{apiVersion: apiserver.config.k8s.io/v1, kind: EncryptionConfiguration, resources: [{resources: [secrets], providers: [$2]}]}" >"$1"; }
readonly OWN=--kube-apiserver-arg=encryption-provider-config=$PWD/own.yaml
provider own.yaml '{identity: {}}'
first_server "$OWN"
profile[1]+=$'\n'$(manual cluster/setup.md store.env | head -n 1)
TOKEN=$(cat n1$DATA/server-token)
for machine in 2 3; do start_node $machine "$(manual cluster/setup.md "$JOIN")"; done
boot 4
cp n1$DATA/{agent-token,cluster.json} .
start_node 4 'fairlead agent --server https://10.0.0.1:6443 --token-file agent-token'
eventually prints 1 "$READY_NODES" 'n1 n2 n3 n4'
on 1 "kubectl run web --image=\$IMAGE --overrides='{\"spec\": {\"nodeName\": \"n4\", \"tolerations\": [{\"operator\": \"Exists\"}]}}'
    kubectl create secret generic precious --from-literal=value=only-in-a-secret; fairlead snapshot save plain.db" &>>commands.log
grep -qa "$encoded" plain.db
eventually prints 1 'kubectl logs web' web
power_off 4

step 'encryption begins when the last server allows it'
eventually prints 2 "$STATUS" 'Encryption: by your own provider on n1 Rotation: none'
rejects 2 'fairlead secrets-encrypt rotate-keys' 'Secrets are not encrypted'
stop 1
start_node 1 'fairlead server'
readonly ENCRYPTED='Encryption: enabled Active key: key-1 Secrets not under it: 0 Rotation: none'
eventually prints 2 "$STATUS" "$ENCRYPTED"
on 1 'fairlead snapshot save encrypted.db' &>>commands.log
! grep -qa "$encoded" encrypted.db || fail 'the backup reveals a Secret'

step 'a rotation of the CAs waits for a server, and survives a power cut'
power_off 3
eventually on 1 'etcdctl endpoint health'
rejects 1 'fairlead certificate rotate-ca --timeout 5s' 'the rotation goes on'
eventually on 1 "$STATUS | grep 'waiting for the servers n3 (each must run'"
has_secret 2
power_off 2
for machine in 2 3; do boot $machine; done
start_node 2 "$(manual cluster/setup.md "$JOIN")"
start_node 3 "$(manual cluster/setup.md "$JOIN")" --disable=servicelb
for machine in 2 3; do logs $machine 'the server is ready'; done
on 1 'fairlead certificate rotate-ca' &>>commands.log
rejects 1 'fairlead certificate rotate-ca --finish' 'the nodes n4 are not ready'
on 1 'fairlead certificate rotate-ca --finish --force' &>>commands.log

step 'new tokens, a server that returns without its key for them, and an agent that has missed all of it'
cp n1$DATA/server-token former-token
stop 3
rm n3$DATA/pki/handover.key
rejects 2 "$(manual cluster/secrets-and-keys.md 'token rotate') --timeout 5s" 'the rotation goes on'
start_node 3 "$(manual cluster/setup.md "$JOIN")" --disable=servicelb
logs 3 'the server is ready'
eventually prints 2 "$STATUS" "$ENCRYPTED"
boot 4
rejects 4 "$JOIN https://10.0.0.1:6443 --data-dir other --token-file former-token" 'rejects the token'
rejects 4 "$JOIN https://10.0.0.1:6443 --data-dir other --token not-the-chosen-token" 'has another token for servers'
start_node 4 "fairlead agent --token-file n3$DATA/agent-token"
eventually prints 1 "$READY_NODES" 'n1 n2 n3 n4'
eventually prints 1 'kubectl logs web' web

step 'a server is removed, uninstalled, and joins with the new token'
rejects 1 'fairlead remove-server n1' 'is this server'
rejects 1 'fairlead remove-server n4' 'there is no server'
rejects 3 'fairlead uninstall --yes' 'stop it first'
on 1 "$(manual cluster/setup.md remove-server)" &>>commands.log
exits_with 3 1
grep -q 'Only n3 had the setting disable-servicelb=true' commands.log
prints 1 'kubectl get configmap -n kube-system fairlead-settings -o jsonpath={.data}' '{service-cidr:10.43.0.0/16}'
prints 1 'kubectl get nodes -o name; etcdctl member list | wc -l' 'node/n1 node/n2 node/n4 2'
rejects 3 'fairlead uninstall' "Would delete $DATA"
rejects 3 'fairlead uninstall --yes --data-dir image' 'is no data directory'
rejects 3 "mount -t tmpfs tmpfs $DATA/manifests; fairlead uninstall --yes" 'is still mounted'
on 3 "umount $DATA/manifests; test -s $DATA/cluster.json; $(manual install.md 'fairlead uninstall')" &>>commands.log
prints 3 'find /var/lib /var/log -mindepth 1 ! -name fairlead; nft list tables' ''
start_node 3 "$JOIN https://10.0.0.1:6443 --token-file n1$DATA/server-token"
logs 3 'the server is ready'
has_secret 3

step 'a cluster.json from before the new token is rejected'
on 1 'fairlead snapshot save backup.db' &>>commands.log
for machine in 2 3; do power_off $machine; done
stop 1
rejects 1 'fairlead server --data-dir stale --restore backup.db --restore-keys cluster.json' 'under a newer token'

step 'the newest one restores a backup from before the encryption and the rotations'
on 1 'fairlead server --restore plain.db' &>>commands.log
start_node 1 "$(manual cluster/setup.md "$JOIN")"
logs 1 'the server is ready'
eventually prints 1 "$STATUS" "$ENCRYPTED"
has_secret 1
rejects 4 "$JOIN https://10.0.0.1:6443 --data-dir other --token-file former-token" 'rejects the token'
eventually prints 1 'kubectl logs web' web

step 'an own provider takes over if it has the keys of the cluster, and other rotations still end'
stop 1
mine="{aesgcm: {keys: [{name: mine, secret: $(openssl rand -base64 32)}]}}"
provider own.yaml "$mine"
rejects 1 "fairlead server $OWN" 'own.yaml lacks key-1'
provider own.yaml "$mine, $(jq -c '.resources[0].providers[]' n1$DATA/pki/encryption-config.json | paste -sd,)"
start_node 1 'fairlead server' "$OWN"
logs 1 'the server is ready'
has_secret 1
on 1 "$(manual cluster/secrets-and-keys.md 'kubectl replace')" &>>commands.log
on 1 'etcdctl get /registry/secrets/default/precious' | grep -a k8s:enc:aesgcm:v1:mine >/dev/null
on 1 'fairlead token rotate --timeout 2m' &>>commands.log
