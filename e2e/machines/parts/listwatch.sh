# docs/chaos/your-cluster.md: `fairlead server` and upstream's control plane pass under faults, and a planted bug fails.

# judge STATUS FLAG...: the run must exit with that status, and one that passes must leave no namespace. It runs on machine 1.
judge() {
    local expected=$1 status=0
    shift
    on 1 "fairlead chaos run listwatch --kubeconfig=\$KUBECONFIG --out=. $*" &>chaos.log || status=$?
    cat chaos.log >>chaos.earlier
    [ $status = "$expected" ] || fail "chaos run has exited with status $status, not $expected: $(cat chaos.log)"
    # A cluster that drops deletions cannot empty a namespace.
    [ $status = 0 ] || return 0
    on 1 'kubectl get namespaces' >namespaces.out
    ! grep -q fairlead-chaos- namespaces.out || fail 'chaos run has left its namespace'
}

# write_faults STORE APISERVER: takes process IDs. The apiserver's supervisor restarts it.
# Ours can be back before the probes see a gap, so it hangs first.
write_faults() {
    cat >faults.yaml <<END
faults:
- {name: pause the store, after: 40s, start: kill -STOP $1, end: kill -CONT $1}
- {name: kill the apiserver, start: kill -STOP $2; sleep 2; kill -KILL $2, for: 15s}
END
}

step 'fairlead server, with the rights that the manual lists'
first_server
on 1 "$(manual chaos/your-cluster.md 'create clusterrole')" >/dev/null
on 1 'cp $KUBECONFIG tester.kubeconfig; export KUBECONFIG=tester.kubeconfig
    kubectl config set-credentials tester --token="$(kubectl create token chaos)"
    kubectl config set-context tester --user=tester --cluster="$(kubectl config get-clusters | tail -n 1)"' >/dev/null
profile[1]="export KUBECONFIG=tester.kubeconfig"
write_faults "$(component 1 store)" "$(component 1 apiserver)"
judge 0 --context=tester --faults=faults.yaml
stop 1

step 'a server whose watch cache drops deletions'
start_node 1 $'export FAIRLEAD_PLANTED_PLANE=cache-drops-delete\nfairlead server'
logs 1 'the server is ready'
if grep -q cache-drops-delete n1.log; then
    judge 1 --for=20s --recovery-timeout=20s
else
    echo 'skipped: the planted bug, because this is a release build'
fi
stop 1

step "upstream's apiserver and controller manager on etcd"
openssl genrsa -out accounts.key 2048 2>/dev/null
echo 'chaos-token,admin,1,system:masters' >tokens.csv
profile[1]='export KUBECONFIG=upstream.kubeconfig'
on 1 'kubectl config set-cluster up --server=https://10.0.0.1:7443 --certificate-authority=upstream/apiserver.crt
    kubectl config set-credentials up --token=chaos-token
    kubectl config set-context up --cluster=up --user=up; kubectl config use-context up' >/dev/null
on 1 'echo $$ >etcd.pid; exec etcd --data-dir=etcd' &>etcd.log &
# With WatchList, it fails every watch without a resource version on Debian's etcd 3.4.23, which is a violation.
on 1 'while :; do
    kube-apiserver --etcd-servers=http://127.0.0.1:2379 --secure-port=7443 --cert-dir=upstream --token-auth-file=tokens.csv \
        --authorization-mode=RBAC --service-account-{key,signing-key}-file=accounts.key --service-account-issuer=upstream \
        --service-cluster-ip-range=10.96.0.0/16 --feature-gates=WatchList=false &
    echo $! >apiserver.pid; wait $! || sleep 1
done' &>apiserver.log &
eventually on 1 'kubectl get --raw /readyz'
on 1 'exec kube-controller-manager --kubeconfig=$KUBECONFIG --leader-elect=false --secure-port=0 \
    --controllers=namespace,root-ca-cert-publisher' &>controllers.log &
write_faults "$(cat etcd.pid)" "$(cat apiserver.pid)"
judge 0 --faults=faults.yaml
