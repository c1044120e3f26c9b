# docs/cluster/external-store.md: servers without nodes on etcd with TLS (n1), and `dev` on a Fairlead member (n2).
for machine in 1 2 3 4; do boot $machine; done
on 1 'fairlead certs init; fairlead certs member n1 --hosts $IP; fairlead certs client kubernetes
    fairlead certs init --dir other; fairlead certs client kubernetes --dir other' >/dev/null
start 1 'exec etcd --{listen,advertise}-client-urls=https://$IP:2379 --cert-file n1.crt --key-file n1.key --trusted-ca-file ca.crt --client-cert-auth'
start 2 'fairlead store --name n2 --{listen,advertise}-client-urls=http://$IP:2379'
profile[1]='export ETCDCTL_ENDPOINTS=https://$IP:2379 ETCDCTL_CACERT=ca.crt ETCDCTL_CERT=kubernetes.crt ETCDCTL_KEY=kubernetes.key'
profile[2]='export ETCDCTL_ENDPOINTS=http://$IP:2379'
for machine in 3 4; do profile[machine]=$(manual cluster/setup.md KUBECONFIG= | grep ^export); done
for machine in 1 2; do eventually on $machine 'etcdctl put /other/application kept'; done
readonly ETCD='--datastore-endpoint https://10.0.0.1:2379 --datastore-cafile ca.crt --datastore-certfile kubernetes.crt --datastore-keyfile kubernetes.key'
readonly OURS='--datastore-endpoint 10.0.0.2:2379' SERVER='fairlead server --disable-agent' DEV='fairlead dev --runtime fake'

# The revisions of both stores, and the files of n3's server and of dev.
everything() {
    for machine in 1 2; do on $machine 'etcdctl get / -w fields | grep Revision'; done
    find . -type f \( -path './n3/var/*' -o -path './fairlead-dev/*' -o -path './new/*' \) -exec sha256sum {} + | sort
}
# Leases would expire meanwhile.
revoke_leases() { on "$1" 'for lease in $(etcdctl lease list | tail -n +2); do etcdctl lease revoke $lease || true; done' &>/dev/null; }

step 'a first start with wrong flags'
on 2 'etcdctl put /registry/namespaces/default foreign' >/dev/null
before=$(everything)
rejects 3 "$SERVER --datastore-endpoint 10.0.0.1:1 --join-timeout 1s" 'cannot reach http://10.0.0.1:1'
rejects 3 "$SERVER $ETCD --tls-san 'bad näme'" 'tls-san: '
rejects 3 "$SERVER ${ETCD/2379/2379,https://10.0.0.1:1,https://10.0.0.1:2} --join-timeout 1s" 'do not confirm its cluster'
rejects 3 "K3S_DATASTORE_ENDPOINT=10.0.0.2:2379 $SERVER" 'set FAIRLEAD_DATASTORE_ENDPOINT'
rejects 3 "$SERVER $ETCD --restore backup.db" 'restore that store itself'
for command in "$SERVER" "$DEV"; do
    rejects 3 "$command ${ETCD/ca.crt/other/ca.crt}" 'be issued by --datastore-cafile'
    rejects 3 "$command ${ETCD//kubernetes/other/kubernetes}" 'in --datastore-certfile'
    rejects 3 "$command --datastore-endpoint postgres://user:secret@10.0.0.1/k3s" 'SQL and NATS are not supported'
    rejects 3 "$command $OURS" "holds another cluster's data"
done
[ "$(everything)" = "$before" ]
on 2 "$(manual cluster/external-store.md 'etcdctl del')" >/dev/null

step 'two servers start at once with one token'
echo a-token-that-was-chosen >token
for machine in 3 4; do start $machine "$SERVER $ETCD --token-file token --secrets-encryption"; done
for machine in 3 4; do logs $machine 'the server is ready'; done
cmp n{3,4}/var/lib/fairlead/server/pki/ca.crt
on 3 'kubectl create secret generic precious --from-literal=key=value; fairlead secrets-encrypt rotate-keys --timeout 3m' >rotation.log
cp n3/var/lib/fairlead/server/server-token .
rejects 2 "$SERVER --server https://10.0.0.3 --token-file server-token" 'has an external store'
rejects 2 "$SERVER --server https://10.0.0.3 --token-file server-token $OURS" 'does not hold the cluster'
rejects 2 "$SERVER $ETCD --token-file server-token --node-name n3" 'already has a server named n3'

step 'a copy of the store, and outdated keys'
on 1 'etcdctl snapshot save copy.db' &>/dev/null
boot 5
start 5 'fairlead snapshot restore copy.db --data-dir copy; exec fairlead store --data-dir copy --{listen,advertise}-client-urls=http://$IP:2379'
logs 5 'ready to serve client requests'
mkdir outdated
cp n3/var/lib/fairlead/server/cluster.json outdated
# Keeps the original's entries from expiring before the copy's server has started.
on 5 'export ETCDCTL_ENDPOINTS=http://$IP:2379
    for lease in $(etcdctl lease list | tail -n +2); do timeout 60 etcdctl lease keep-alive $lease &>/dev/null & done'
prints 5 'etcdctl --endpoints $IP:2379 get --prefix --keys-only /registry/masterleases/ | grep -c .' 2
boot 6
start 6 "$SERVER --datastore-endpoint 10.0.0.5:2379 --token-file server-token"
logs 6 'the server is ready'
listed=$(on 6 'kubectl --kubeconfig /var/lib/fairlead/server/admin.kubeconfig get endpoints,endpointslices -o yaml' 2>>rotation.log)
! grep -qw '10.0.0.[34]' <<<"$listed" || fail 'the Service kubernetes of the copy leads to the original'
stop 6
on 3 'fairlead token rotate --timeout 3m' >>rotation.log
cp n3/var/lib/fairlead/server/server-token .
rejects 2 "FAIRLEAD_DATASTORE_ENDPOINT=10.0.0.5:2379 $SERVER --server https://10.0.0.3 --token-file server-token" 'does not hold the cluster'
rejects 2 "$SERVER --datastore-endpoint 10.0.0.5:2379 --token-file server-token" 'restored to before `fairlead token rotate`'
rejects 2 "$SERVER $ETCD --data-dir outdated" 'the store has newer keys'
prints 1 'etcdctl get /fairlead/names/n2 | wc -l' 0
signal TERM 5

step 'a removed server exits'
on 3 'fairlead remove-server n4' >/dev/null
exits_with 4 1
rejects 4 "$SERVER $ETCD" 'was removed from the cluster'
stop 3
rejects 3 "$SERVER $OURS" 'holds no cluster'

step 'dev keeps its objects'
for command in create get; do
    start 4 "exec $DEV $OURS --kubeconfig dev.kubeconfig"
    logs 4 'export KUBECONFIG'
    on 4 "kubectl --kubeconfig dev.kubeconfig $command configmap precious" >/dev/null
    rejects 3 "$DEV $OURS" 'is in use'
    stop 4
done

step 'directories and stores that do not belong together'
mkdir -p embedded/store
for machine in 1 2; do revoke_leases $machine; done
before=$(everything)
rejects 3 "$SERVER" 'was made for the store at https://10.0.0.1:2379'
rejects 3 "$SERVER --restore backup.db" 'was made for the store at'
rejects 3 "$SERVER $OURS" 'was made for another store'
rejects 3 "$SERVER $ETCD --data-dir new --token another-token-that-was-chosen" 'the token does not fit'
rejects 3 "$DEV --data-dir fairlead-dev" 'was made for an external store'
rejects 3 "$SERVER --data-dir fairlead-dev" 'belongs to `fairlead dev`'
rejects 3 "$DEV $ETCD" 'was made for another store'
for command in "$SERVER" "$DEV"; do
    rejects 3 "$command $ETCD --data-dir new" "holds another cluster's data"
    rejects 3 "$command $ETCD --data-dir embedded" 'the embedded one'
done
[ "$(everything)" = "$before" ]

step 'the token brings back a cluster that has lost all servers'
rm -r n3/var/lib/fairlead
start 3 "$SERVER $ETCD --token-file server-token"
logs 3 'the server is ready'
prints 3 'kubectl get secret precious -o jsonpath={.data.key} | base64 -d' value

step 'a user who may not write the objects'
on 1 'etcdctl user add root:secret; etcdctl role add root; etcdctl user grant-role root root; etcdctl user add kubernetes --no-password
    etcdctl role add some; etcdctl user grant-role kubernetes some; etcdctl role grant-permission some --prefix read /
    etcdctl role grant-permission some --prefix readwrite /fairlead/; etcdctl auth enable' >/dev/null
rejects 2 "$SERVER $ETCD --token-file server-token" 'who may read and write /registry/'
on 1 'etcdctl --user root:secret auth disable' >/dev/null

step 'a server exits when its store is emptied'
on 1 "$(manual cluster/external-store.md 'etcdctl del')" >/dev/null
exits_with 3 1
logs 3 'no longer holds this cluster'
for machine in 1 2; do prints $machine 'etcdctl get --print-value-only /other/application' kept; done
