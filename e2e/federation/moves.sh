#!/bin/bash
# Two members with fake nodes: what a move and an orphaning deletion leave in place, Pod Security, and the limit of exports.
. "$(dirname "$0")/common.sh"

create() { "${@:2}" create -f - <<<"---"$'\n'"{$1}"; }
widget() { create "apiVersion: example.com/v1, kind: Widget, metadata: {name: $1}, spec: {size: 2}" kubectl; }
# owner API-VERSION KIND NAME: a reference to that object in member 1.
owner() { echo "ownerReferences: [{apiVersion: $1, kind: $2, name: $3, uid: $(member 1 get "$2" "$3" -o 'jsonpath={.metadata.uid}')}]"; }
storage='storageClassName: static, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}'
claim() { create "apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: $1, $2}, spec: {$storage}" member 1; }
place() {
    policy Placement all "adopt: true, $1, resources: [{apiVersion: apps/v1, kind: StatefulSet}, {apiVersion: v1, kind: Service},
        {apiVersion: example.com/v1, kind: Widget}]"
}
enforce=pod-security.kubernetes.io/enforce deployments='resources: [{apiVersion: apps/v1, kind: Deployment}]'

sed '/^---/,$d' "$here/kinds.yaml" >crd.yaml
for cluster in kubectl 'member 1' 'member 2'; do
    $cluster create -f crd.yaml
    $cluster wait --for=condition=Established -f crd.yaml
done
for volume in {1,2}-{a,b}; do
    create "apiVersion: v1, kind: PersistentVolume, metadata: {name: $volume}, spec: {storageClassName: static,
        accessModes: [ReadWriteOnce], capacity: {storage: 1Mi}, hostPath: {path: $PWD}}" member "${volume%-*}"
done
member 1 create configmap taken --from-literal=owner=member
kubectl create configmap taken --from-literal=owner=hub
kubectl create configmap settings
kubectl create service clusterip db --tcp=80
create "apiVersion: apps/v1, kind: StatefulSet, metadata: {name: db}, spec: {replicas: 2, selector: {matchLabels: {app: db}},
    persistentVolumeClaimRetentionPolicy: {whenDeleted: Delete, whenScaled: Delete},
    volumeClaimTemplates: [{metadata: {name: data}, spec: {$storage}}],
    template: {metadata: {labels: {app: db}}, spec: {containers: [{name: db, image: db,
        envFrom: [{configMapRef: {name: taken}}, {configMapRef: {name: settings}}]}]}}}" kubectl
widget w
place 'clusters: {names: [member-1]}'
await ' 2/2 ' member 1 get statefulset db

# A follower does not inherit `adopt`.
await 'configmap/taken: NotAdopted' federation status
expect '^member$' member 1 get configmap taken -o 'jsonpath={.data.owner}'

# First one replica moves, then all. The Widget owns its claim through another object.
create "apiVersion: v1, kind: ConfigMap, metadata: {name: part, $(owner example.com/v1 Widget w)}" member 1
claim of-widget "$(owner v1 ConfigMap part)"
place 'replicas: {mode: Weighted}'
await patched member 2 patch widget w --subresource=status --type=merge -p '{"status": {"readyReplicas": 2}}'
await ' 1/1 ' member 1 get statefulset db
await 'widget/w: OwnsClaims: .*of-widget.*scale it down' federation status
expect '^2$' member 1 get widget w -o 'jsonpath={.spec.size}'
place 'clusters: {names: [member-2]}'
await NotFound member 1 get statefulset db
await 'widget/w: OwnsClaims: .*of-widget.*delete it' federation status
expect '^data-db-0 data-db-1 of-widget//part$' member 1 get pvc \
    -o 'jsonpath={.items[*].metadata.name}/{..deletionTimestamp}/{..ownerReferences[*].name}'

# The Service stays for the last workload.
expect '^service/db$' member 1 get service db -o name
member 1 delete widget w
await NotFound member 1 get service db

kubectl delete statefulset db --cascade=orphan
kubectl delete widget/w service/db --cascade=foreground
await '^No resources' kubectl get works,placements -A
expect '^db settings $' member 2 get statefulset/db configmap/settings widget/w service/db --ignore-not-found \
    -o 'jsonpath={.items[*].metadata.name} {..deletionTimestamp}'

# A pod on a node that is not Ready holds an at-most-one workload back.
kubectl create deployment one --image=one
policy Placement one "$deployments, atMostOne: true, clusters: {names: [member-1]}"
await '^deployment.apps/one$' member 1 get deployment one -o name
create 'apiVersion: v1, kind: Node, metadata: {name: dead}' member 1
create "apiVersion: v1, kind: Pod, spec: {nodeName: dead, containers: [{name: one, image: one}]},
    metadata: {name: one, labels: $(member 1 get deployment one -o 'jsonpath={.spec.template.metadata.labels}')}" member 1
policy Placement one "$deployments, atMostOne: true, clusters: {names: [member-2]}"
await 'WaitingForFence: member-1: node dead is not Ready' federation status
expect NotFound member 2 get deployment one
member 1 taint node dead node.kubernetes.io/out-of-service:NoExecute

# Member 2 has the namespace already.
member 2 create namespace shop
create "apiVersion: v1, kind: Namespace, metadata: {name: shop, labels: {$enforce: baseline}}" kubectl
create "apiVersion: federation.fairlead.io/v1alpha1, kind: PlacementPolicy, metadata: {name: web}, spec: {$deployments}" kubectl -n shop
kubectl -n shop create deployment web --image=web
await "$enforce=baseline" member 1 get namespace shop --show-labels
await 'member-2: its namespace shop enforces less' kubectl -n shop get placementpolicy web
expect NotFound member 2 -n shop get deployment web
member 2 label namespace shop $enforce=restricted
kubectl label --overwrite namespace shop $enforce=restricted
await "$enforce=restricted" member 1 get namespace shop --show-labels
await '^deployment.apps/web$' member 2 -n shop get deployment web -o name
kubectl -n shop delete deployment web --cascade=orphan
await '^No resources' kubectl -n shop get replicasets,placements

quota() { kubectl -n fairlead-member-member-1 "$1" quota exports "${@:2}"; }
await 'sharedservices.*: 0/500' quota get
quota patch -p '{"spec": {"hard": {"count/sharedservices.federation.fairlead.io": 0}}}'
await ': 0/0' quota get
member 1 create service clusterip extra --tcp=80
create 'apiVersion: multicluster.x-k8s.io/v1beta1, kind: ServiceExport, metadata: {name: extra}' member 1
await 'False +the hub rejects it: .*exceeded quota' member 1 get serviceexport extra

# The taint has had time to take effect.
await '^deployment.apps/one$' member 2 get deployment one -o name

# Leaving deletes at-most-one pods. With this permit, the node would no more stop the pod than upstream's kubelet does.
member 1 run permitted --image=one --labels=federation.fairlead.io/at-most-one=none --annotations=federation.fairlead.io/run-until=2100-01-01T00:00:00.000000Z
await Running member 1 get pod permitted
federation leave --context fairlead-member-1
await NotFound member 1 get pod permitted
