# docs/upgrading.md: a rolling restart of three servers fails no request, and makes no informer list again.
first_server
profile[1]+=$'\n'$(manual cluster/setup.md store.env | head -n 1)
TOKEN=$(on 1 "$(manual cluster/setup.md server-token)")
for machine in 2 3; do start_node $machine "$(manual cluster/setup.md 'fairlead server --server')"; done
for machine in 2 3; do logs $machine 'the server is ready'; profile[machine]=${profile[1]}; done
boot 4
start_node 4 "fairlead agent --server https://10.0.0.1:6443 --token $(on 1 "$(manual cluster/setup.md agent-token)")"
logs 4 'the agent is ready'

on 1 'kubectl create -f -' >/dev/null <<'END'
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {kind: Widget, plural: widgets}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
END
on 1 'kubectl wait crd/widgets.example.com --for=condition=Established' >/dev/null
has_all_endpoints() { prints 1 "kubectl get endpointslice kubernetes -o jsonpath='{..addresses[0]}'" '10.0.0.1 10.0.0.2 10.0.0.3'; }

declare -A loads=()
# load NAME MACHINE ARGUMENTS: see ../load/main.go.
load() {
    on "$2" "echo \$\$ >$1.pid; exec $LOAD $3" &>"$1.log" &
    loads[$1]="$2 $!"
    eventually grep -q ^ready "$1.log"
}
# api_load NAME MACHINE URL: as a ServiceAccount, whose requests depend on the apiserver's caches.
api_load() {
    on 1 "kubectl create namespace $1; kubectl -n $1 create serviceaccount load
        kubectl -n $1 create role load --verb='*' --resource=configmaps,secrets,widgets
        kubectl -n $1 create rolebinding load --role=load --serviceaccount=$1:load
        cp \$KUBECONFIG $1.kubeconfig; export KUBECONFIG=$1.kubeconfig
        kubectl config set-credentials load --token=\$(kubectl -n $1 create token load)
        kubectl config set-context --current --user=load
        kubectl config set-cluster \$(kubectl config get-clusters | tail -n 1) --server=$3" >/dev/null
    eventually on "$2" "kubectl --kubeconfig=$1.kubeconfig -n $1 get widgets"
    load "$1" "$2" "api $1.kubeconfig $1"
}

step "load on the store, through the agent's balancer, and through the Service from the agent and from a server"
eventually has_all_endpoints
cp -r n1/var/lib/fairlead/server/pki store-pki
profile[4]='export ETCDCTL_CACERT=store-pki/store-ca.crt ETCDCTL_CERT=store-pki/store-client.crt ETCDCTL_KEY=store-pki/store-client.key'
load store 4 "store 25ms $(echo https://10.0.0.{1,2,3}:2379)"
api_load balancer 4 https://127.0.0.1:6444
api_load service 4 https://10.43.0.1
api_load local 2 https://10.43.0.1

for machine in 1 2 3; do
    step "n$machine restarts"
    stop $machine
    start_node $machine 'fairlead server'
    logs $machine 'the server is ready'
    eventually has_all_endpoints
done

step 'the results'
has_failed=''
for name in "${!loads[@]}"; do
    read -r machine job <<<"${loads[$name]}"
    on "$machine" "kill \$(cat $name.pid)"
    wait "$job" || has_failed+=" $name"
    echo "    $name: $(tail -n 1 "$name.log")"
done
[ -z "$has_failed" ] || fail "requests have failed, or an informer has listed again:$has_failed"
! grep -aE 'listing again|has not stopped in time' n?.log n?.earlier || fail 'a component has listed again, or was killed'
