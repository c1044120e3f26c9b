#!/bin/bash
# A hub of separate processes, with the cluster of KUBECONFIG as its member. Takes three free ports.
# Its controllers and the agent are restarted from FAIRLEAD_PREVIOUS_BIN to this version in either order. Then the member rejoins.
. "$(dirname "$0")/common.sh"

old=${FAIRLEAD_PREVIOUS_BIN:?} new=$FAIRLEAD_BIN store=http://127.0.0.1:$1 secret=$(openssl rand -hex 16) east=$KUBECONFIG
export KUBECONFIG=$PWD/hub
kubectl() { command kubectl -n "${first:-default}" "$@"; }
east() { kubectl --kubeconfig "$east" "$@"; }
declare -A pids
# restart hub|agent BINARY
restart() {
    if [[ ${pids[$1]:-} ]]; then
        kill "${pids[$1]}"
        wait "${pids[$1]}"
    fi
    case $1 in
    hub) "$2" federation-controllers --kubeconfig hub &>>hub.log & ;;
    agent) "$2" federation join --kubeconfig "$east" --token-file token --lease-duration 16s &>>agent.log & ;;
    esac
    pids[$1]=$!
}

openssl ecparam -genkey -noout -name prime256v1 -out sa.key
echo "$secret,admin,admin,system:masters" >tokens.csv
cat >hub <<END
apiVersion: v1
kind: Config
clusters: [{name: h, cluster: {server: 'https://127.0.0.1:$3', certificate-authority: pki/apiserver.crt}}]
users: [{name: h, user: {token: '$secret'}}]
contexts: [{name: h, context: {cluster: h, user: h}}]
current-context: h
END
"$old" store --unsafe-no-fsync --listen-client-urls "$store" --advertise-client-urls "$store" --listen-peer-urls "http://127.0.0.1:$2" &>store.log &
"$old" apiserver --etcd-servers "$store" --bind-address 127.0.0.1 --advertise-address 127.0.0.1 --secure-port "$3" --cert-dir pki \
    --endpoint-reconciler-type none --token-auth-file tokens.csv --authorization-mode RBAC --service-cluster-ip-range 10.0.0.0/24 \
    --service-account-issuer https://kubernetes.default.svc --service-account-{,signing-}key-file=sa.key \
    --disable-admission-plugins PersistentVolumeClaimResize &>apiserver.log &
await '^ok$' kubectl get --raw /readyz
"$old" controllers --kubeconfig hub --controllers namespace,garbagecollector --leader-elect=false --secure-port 0 &>controllers.log &
restart hub "$old"
await Active kubectl get namespace fairlead-federation
federation token east >token
volumes 8 east
object storage.k8s.io/v1 StorageClass static 'provisioner: example.com/none, allowVolumeExpansion: true' east

uids() { east get statefulsets,deployments,pods,pvc,rolebindings -o 'jsonpath={.items[*].metadata.uid}{..deletionTimestamp}{..subjects}'; }
# Waits until the running versions have passed a change of each object on.
pass_on() {
    kubectl label --overwrite statefulset/db pvc/own rolebinding/ops "step=$1"
    await "^$1 $1 $1\$" east get statefulset/db pvc/own rolebinding/ops -o 'jsonpath={..labels.step}'
    await '^(true ?){5}$' kubectl get placements -o 'jsonpath={..status.ready}'
}
for order in 'hub agent' 'agent hub'; do
    read -r first second <<<"$order"
    restart hub "$old"
    restart agent "$old"
    kubectl create namespace "$first"
    policy Placement one 'atMostOne: true, resources: [{apiVersion: apps/v1, kind: Deployment}]'
    policy Placement all 'replicas: {mode: Weighted}, resources: [{apiVersion: apps/v1, kind: StatefulSet}, {apiVersion: v1, kind: PersistentVolumeClaim},
        {apiVersion: rbac.authorization.k8s.io/v1, kind: Role}, {apiVersion: rbac.authorization.k8s.io/v1, kind: RoleBinding}]'
    stateful_set 'replicas: 3'
    object apps/v1 Deployment one 'spec: {selector: {matchLabels: {app: one}},
        template: {metadata: {labels: {app: one}}, spec: {terminationGracePeriodSeconds: 1, containers: [{name: one, image: one}]}}}'
    object v1 PersistentVolumeClaim own "spec: {$(claim_spec)}"
    kubectl create role ops --verb=get --resource=pods
    kubectl create rolebinding ops --role=ops --user=ann
    pass_on old
    before=$(uids)
    for part in "$first" "$second"; do
        restart "$part" "$new"
        pass_on "$part"
        [[ $(uids) == "$before" ]] || fail "restarting the $part has replaced an object"
    done
    expect 'at most one' federation status -n "$first"
    stateful_set 'replicas: 2'
    await '^data-db-0 data-db-1 own$' claims east
done

# The member's class decides whether a claim may grow.
object v1 PersistentVolumeClaim own "spec: {$(claim_spec 3Mi)}"
await '^3Mi$' east get pvc own -o 'jsonpath={.spec.resources.requests.storage}'

# What is deleted while the member is away is listed afterwards, though no Work has its kind.
command kubectl delete deployments --all --all-namespaces
await '^No resources' east get deployments --all-namespaces
federation leave --kubeconfig "$east"
wait "${pids[agent]}"
pids[agent]=
await '^No resources' kubectl get clusterprofiles --all-namespaces
command kubectl delete rolebindings --all-namespaces -l step
federation token east >token
restart agent "$new"
await 'east: it keeps objects .*rolebinding/ops in agent' federation status
