#!/bin/bash
# Two members with fake nodes: users' edits that must cost no claim, grant no right, and work as on one cluster.
# The cases run side by side, each in a namespace of its name.
. "$(dirname "$0")/common.sh"

kubectl() { command kubectl -n "${case:-default}" "$@"; }
status() { federation status -n "$case"; }
# place FIELDS API-VERSION:KIND...
place() {
    local kind resources=
    for kind in "${@:2}"; do resources+="{apiVersion: ${kind%:*}, kind: ${kind#*:}}, "; done
    policy Placement all "$1, resources: [$resources]"
}
first='clusters: {names: [member-1]}' second='clusters: {names: [member-2]}' sets=apps/v1:StatefulSet rbac=rbac.authorization.k8s.io/v1

# A cluster-scoped object owns a claim through its Namespace.
tenant() {
    local role="resources: [{apiVersion: $rbac, kind: ClusterRole, name: tenant}]"
    object $rbac ClusterRole tenant 'rules: []'
    policy ClusterPlacement tenant "$role, $first"
    await CREATED member 1 get clusterrole tenant
    object v1 Namespace "tenant, ownerReferences: [{apiVersion: $rbac, kind: ClusterRole, name: tenant,
        uid: $(member 1 get clusterrole tenant -o 'jsonpath={.metadata.uid}')}]" '' member 1
    object v1 PersistentVolumeClaim data "spec: {$(claim_spec)}" member 1
    policy ClusterPlacement tenant "$role, $second"
    await 'clusterrole/tenant: OwnsClaims' federation status
    expect '^data$' claims member 1
}

# Only the user's own scale-down deletes a claim. The next tenant of the name gets none of the rest.
scaled() {
    policy Override more 'resources: [{apiVersion: apps/v1, kind: StatefulSet}], rules: [{merge: {spec: {replicas: 3}}}]'
    place "$first" $sets
    stateful_set 'replicas: 2'
    await ' 3/3 ' member 1 get statefulset db
    kubectl delete overridepolicy more
    await 'member-1: it keeps claims .*data-db-2 in scaled' status
    stateful_set 'replicas: 1'
    await '^data-db-0 data-db-2$' claims member 1

    kubectl delete namespace scaled
    kubectl create namespace scaled
    place "$first" $sets
    stateful_set 'replicas: 1'
    await 'NamespaceReused: member-1: .*persistentvolumeclaim/data-db-0' status
    expect '^No resources' member 1 get pods
    member 1 delete pvc --all
    await ' 1/1 ' member 1 get statefulset db
}

# The usual way to enlarge the templates of claims.
orphaned() {
    place "$first" $sets
    stateful_set 'replicas: 2'
    await ' 2/2 ' kubectl get statefulset db
    local pod
    pod=$(member 1 get pod db-0 -o 'jsonpath={.metadata.uid}')
    kubectl delete statefulset db --cascade=orphan
    stateful_set 'replicas: 1' 2Mi
    await '^2Mi$' member 1 get statefulset db -o 'jsonpath={..requests.storage}'
    await "^$pod\$" member 1 get pods -o 'jsonpath={.items[*].metadata.uid}'
    kubectl delete statefulset db
    await '^No resources' member 1 get statefulsets,pods
    expect '^data-db-0 data-db-1$' claims member 1
}

# Only member 2 has the volume, and the claim has a finalizer.
protected() {
    place 'clusters: {}' v1:PersistentVolumeClaim
    object v1 PersistentVolumeClaim 'data, finalizers: [example.com/protect]' "spec: {$(claim_spec), volumeName: large}"
    object v1 PersistentVolume large "spec: {storageClassName: static, accessModes: [ReadWriteOnce], capacity: {storage: 9Mi},
        hostPath: {path: $PWD}, claimRef: {namespace: protected, name: data}}" member 2
    await Bound kubectl get pvc data
    object storage.k8s.io/v1 StorageClass static 'provisioner: example.com/none, allowVolumeExpansion: true' member 2
    kubectl patch pvc data -p '{"spec": {"resources": {"requests": {"storage": "3Mi"}}}}'
    await '^3Mi$' member 2 get pvc data -o 'jsonpath={.spec.resources.requests.storage}'
    kubectl delete pvc data --wait=false
    await 'Terminating: .*example.com/protect' status
    expect '^data$' claims member 2
    kubectl patch pvc data --type=merge -p '{"metadata": {"finalizers": null}}'
    await '^$' claims member 2
}

# Member 1 has a Role of the same name.
bound() {
    member 1 create namespace bound
    member 1 create role ops --verb=patch --resource=namespaces
    kubectl create role ops --verb=get --resource=pods
    kubectl create rolebinding ops --role=ops --user=ann
    kubectl create rolebinding view --clusterrole=view --user=bob
    place 'clusters: {}' $rbac:Role $rbac:RoleBinding
    await 'rolebinding/ops: RoleNotChecked: member-1' status
    await '^bob$' member 1 get rolebindings -o 'jsonpath={..subjects[*].name}'
    await '^ann bob$' member 2 get rolebindings -o 'jsonpath={..subjects[*].name}'
    kubectl delete role ops
    await '^bob$' member 2 get rolebindings -o 'jsonpath={..subjects[*].name}'
}

ungated() {
    place "$first" $sets
    stateful_set 'replicas: 1, updateStrategy: {type: OnDelete}'
    await ' 1/1 ' kubectl get statefulset db
    place 'atMostOne: true, failover: {}' $sets
    await 'not yet exclusive.*its pod db-0 has no permit' status
    member 1 delete pod db-0
    await 'Ready +1/1 +at most one' status
}

# A quota, a token, and a Deployment that has grown.
others() {
    local kinds=(apps/v1:Deployment v1:Secret)
    kubectl create quota few --hard=pods=5
    kubectl create deployment web --image=web
    kubectl create serviceaccount robot
    object v1 Secret 'token, annotations: {kubernetes.io/service-account.name: robot}' 'type: kubernetes.io/service-account-token'
    place "replicas: {autoscaled: true}, $first" "${kinds[@]}"
    await 'web +all +member-1 +Ready.*QuotaNotPlaced.*NeverPlaced' status
    expect 'never placed' "$FAIRLEAD_BIN" why -n others secret/token
    member 1 scale deployment web --replicas=3
    await ' 3/3 ' status
    place "replicas: {autoscaled: true}, $second" "${kinds[@]}" v1:ResourceQuota
    await 'pods: 3/5' member 2 get quota few
    await 'ready in all' "$FAIRLEAD_BIN" why -n others deployment/web
}

together() {
    members() { kubectl get placements -o 'jsonpath={..cluster}' | tr -dc 12; }
    for n in 1 2; do
        place "maxClusters: 1, replicas: {weights: {member-$n: 2}}" apps/v1:Deployment
        kubectl create deployment web$n --image=web
        await $n members
    done
    expect '^12$' members
    place 'maxClusters: 1, together: true' apps/v1:Deployment
    await '^(11|22)$' members
}

images() { for n in 1 2; do member $n get pods -o 'jsonpath={..spec.containers[0].image} '; done; }
divided() {
    place 'replicas: {mode: Weighted, weights: {member-1: 2}}' $sets policy/v1:PodDisruptionBudget
    kubectl create poddisruptionbudget db --selector=app=db --min-available=2
    stateful_set 'replicas: 3'
    await ' 3/3 ' kubectl get statefulset db
    stateful_set 'replicas: 3, updateStrategy: {rollingUpdate: {partition: 2}}' 1Mi new
    kubectl rollout status statefulset/db --timeout=120s
    await '^db new db $' images
}

for n in 1 2; do volumes 12 member $n; done
declare -A pids
for case in tenant scaled orphaned protected bound ungated others together divided; do
    { kubectl create namespace $case; $case; } &>$case.log &
    pids[$case]=$!
done
failed=()
for case in "${!pids[@]}"; do wait "${pids[$case]}" || failed+=("$case.log"); done
((${#failed[@]} == 0)) || fail "$(tail -v -n 100 "${failed[@]}")"

# Either member may give up a pod of the divided set, but not both.
case=divided
drain() { member "$1" drain --selector=kubernetes.io/os --pod-selector=app=db --timeout=120s; }
drain 2
await '^2 0$' member 1 get pdb db -o 'jsonpath={.spec.minAvailable} {.status.disruptionsAllowed}'

# 856 kB of JSON.
case=default
printf '{"key":"value"},%.0s' {1..53500} >large.json
kubectl create configmap large --from-file=json=large.json
place "$first" v1:ConfigMap
await 'configmap/large +all +member-1 +Ready' status
member 1 get configmap large -o 'jsonpath={.data.json}' | cmp - large.json
