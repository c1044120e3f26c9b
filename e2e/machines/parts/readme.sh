# README.md: the three steps, pasted into one shell.
boot 1
on 1 "export TMPDIR=\$PWD
$(manual ../README.md 'fairlead chaos run')"'
[ "$(kubectl --kubeconfig kubeconfig get node node-0 --no-headers | xargs | cut -d" " -f2)" = Ready ]
kubectl --kubeconfig kubeconfig create configmap greeting
if etcdctl --endpoints $STORE --cacert ca.crt --command-timeout 1s put /stranger in; then exit 1; fi
if curl -s --cacert ca.crt https://127.0.0.1:12380/members; then exit 1; fi
etcdctl --endpoints $STORE --cacert ca.crt --cert admin.crt --key admin.key get --keys-only /registry/configmaps/default/greeting | grep greeting
kill ${pid[@]}
wait ${pid[4]}
wait' &>readme.log
! grep 'nodes are fake' readme.log || fail 'the nodes run no containers'

step 'a store that admits anyone gets fake nodes'
on 1 'fairlead certs init; fairlead certs member member --hosts 127.0.0.1,localhost; fairlead certs client admin' &>>commands.log
readonly TLS='--{,peer-}{cert-file=member.crt,key-file=member.key}' AUTH='{trusted-ca-file=ca.crt,client-cert-auth}'
is_open() {
    local peer=$1://127.0.0.1:2380
    rm -rf default.etcd fairlead-dev
    on 1 "fairlead store --{listen,advertise}-client-urls=https://127.0.0.1:2379 --{listen,initial-advertise}-peer-urls=$peer $TLS $2 &
        store=\$!
        fairlead dev --datastore-{endpoint=127.0.0.1:2379,cafile=ca.crt,certfile=admin.crt,keyfile=admin.key} >dev.log &
        while ! grep -q KUBECONFIG dev.log && kill -0 \$!; do sleep 0.2; done
        kill \$!; wait \$!; kill \$store; wait" &>>commands.log
    grep -q "admits anyone at $3" dev.log || fail "the store is open at $3"
}
is_open http "--$AUTH" http://127.0.0.1:2380
is_open https "--peer-$AUTH" https://127.0.0.1:2379
is_open https "--$AUTH" https://127.0.0.1:2380
