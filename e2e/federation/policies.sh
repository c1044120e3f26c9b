#!/bin/bash
# Two members with fake nodes: kinds and their status, overrides, adoption, drift, bad input, a member's rights, and deletion.
. "$(dirname "$0")/common.sh"

# A problem shows in the status and in an Event.
problem() {
    await "$1: $2: .*$3" federation status
    await "$2 +$1" kubectl get events --field-selector "reason=$2"
}
named() { echo "resources: [{apiVersion: $1, kind: $2, name: $3}]"; }

member 2 create configmap taken --from-literal=owner=member
member 2 create quota none --hard=count/jobs.batch=0
kubectl apply -f "$here/web.yaml" -f "$here/kinds.yaml"
kubectl wait --for=condition=Established crd/widgets.example.com
kubectl create -f - <<<'{"apiVersion": "example.com/v1", "kind": "Widget", "metadata": {"name": "w"}, "spec": {"size": 4}}'
for workload in deployment/web statefulset/db daemonset/probe; do kubectl rollout status $workload --timeout=120s; done
expect '^No resources' kubectl get pods
await ' 9 +9 +9 ' kubectl get replicasets
expect '30080' member 1 get service fixed

problem configmap/taken NotAdopted member-2
expect '^member$' member 2 get configmap taken -o 'jsonpath={.data.owner}'
problem job/once Rejected 'member-2: .*quota'
problem widget/w KindMissing 'Widget of example.com/v1'
member 2 delete quota none
kubectl patch placementpolicy kinds --type=merge -p '{"spec": {"adopt": true}}'
policy ClusterPlacement widgets "$(named apiextensions.k8s.io/v1 CustomResourceDefinition widgets.example.com)"
policy Placement rival "$(named apps/v1 Deployment web), clusters: {names: [nowhere]}"
policy Override broken "$(named v1 Service web), rules: [{jsonPatch: [{op: remove, path: /spec/missing}]}]"
policy Override german "$(named v1 ConfigMap web), rules: [{clusters: {names: [member-2]}, merge: {data: {GREETING: hallo}}}]"
problem deployment/web PolicyConflict 'only web applies'
problem service/web PatchFailed /spec/missing
await 'NoCluster +placementpolicy/rival' kubectl get events
await 'rival +False +it matches no cluster.*broken +False.*german +True' kubectl get placementpolicies,overridepolicies
kubectl delete placementpolicy/rival overridepolicy/broken
await '^hub$' member 2 get configmap taken -o 'jsonpath={.data.owner}'
await '^2$' member 2 get widget w -o 'jsonpath={.spec.size}'
for n in 1 2; do await patched member $n patch widget w --subresource=status --type=merge -p '{"status": {"readyReplicas": 2}}'; done
await '^4$' kubectl get widget w -o 'jsonpath={.status.readyReplicas}'
kubectl wait --for=condition=Complete job/once --timeout=120s

selecting() { policy Override picky "resources: [{apiVersion: v1, kind: Secret, labelSelector: {$1}}], rules: []"; }
for invalid in 'matchLabels: {a: b c}' 'matchLabels: {a b: c}' 'matchExpressions: [{key: a b, operator: Exists}]' \
    'matchExpressions: [{key: a, operator: In}]' 'matchExpressions: [{key: a, operator: Exists, values: [b]}]'; do
    expect 'is invalid.*labelSelector' selecting "$invalid"
done
expect created selecting 'matchLabels: {a.io/B: ""}, matchExpressions: [{key: a.io/B, operator: In, values: [c_1]}, {key: d, operator: Exists}]'

# Drift is repaired, except in replicas that are left to the member.
member 1 scale statefulset db --replicas=2
member 1 scale deployment web --replicas=1
member 1 delete job once
member 2 delete configmap web
await '^hallo$' member 2 get configmap web -o 'jsonpath={.data.GREETING}'
await ' (4/4|5/5) ' member 1 get deployment web
kubectl set image statefulset/db db=db:2
kubectl rollout status statefulset/db --timeout=120s
expect ' 2/2 .*db:2' member 1 get statefulset db -o wide

# A finished Job runs no second time, but a new one of its name runs, also where the earlier one was kept.
expect NotFound member 1 get job once
earlier=$(member 2 get job once -o 'jsonpath={.metadata.uid}')
kubectl delete job once --cascade=orphan
kubectl apply -f "$here/kinds.yaml"
kubectl wait --for=condition=Complete job/once --timeout=120s
expect Complete member 1 get job once
[ "$(member 2 get job once -o 'jsonpath={.metadata.uid}')" != "$earlier" ] || fail 'the kept Job has passed for the new one'

may() { kubectl auth can-i --as system:serviceaccount:fairlead-member-member-1:agent "$@"; }
expect yes may list works -n fairlead-member-member-1
for denied in 'list works -n fairlead-member-member-2' 'patch works -n fairlead-member-member-1' 'get secrets' \
    'patch clusterprofiles/member-1 -n fairlead-federation' 'create sharedservices -n fairlead-clusterset'; do
    expect '^no' may $denied
done

kubectl delete -f "$here/web.yaml" -f "$here/kinds.yaml"
await '^No resources' kubectl get works,placements -A
expect '^statefulset.apps/db$' member 1 get deployments,statefulsets,jobs,secrets,widgets -o name
await 'member-1: it keeps objects .*statefulset/db in default' federation status
