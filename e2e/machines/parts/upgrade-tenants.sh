# docs/upgrading.md and docs/cluster/tenants.md: three servers and an agent with tenants are upgraded, rolled back, drained, rebooted and restored.
# shellcheck shell=bash disable=SC2016,SC2034,SC2086,SC2123,SC2154
[ -x "$RELEASE_BIN" ] || fail 'RELEASE_BIN names no program'
# shellcheck source=/dev/null
. "$TESTS/steady.sh"
mkdir release
ln -s "$RELEASE_BIN" release/fairlead
readonly NEW_PATH=$PATH OLD_PATH=$PWD/release:$PATH TENANT='kubectl --as=tenant'
readonly IDENTITIES="kubectl get pods -A -o jsonpath='{..metadata.uid} {..containerID} {..podIP} {..restartCount}'"
readonly PRIVILEGED="containers: [{name: main, image: '$IMAGE', securityContext: {privileged: true}}]"
PATH=$OLD_PATH

# deployment NAME POD_SPEC
deployment() {
    echo "{apiVersion: apps/v1, kind: Deployment, metadata: {name: $1}, spec: {replicas: 2, selector: {matchLabels: {app: $1}},
        template: {metadata: {labels: {app: $1}}, spec: {$2}}}}"
}
# route NAME HOST PATH
route() {
    echo "{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: $1}, spec: {rules: [
        {host: $2, http: {paths: [{path: $3, pathType: Prefix, backend: {service: {name: shop, port: {number: 80}}}}]}}]}}"
}
has_secret() { prints 1 'kubectl -n shop get secret till -o jsonpath={.data.pin} | base64 -d' 4711; }
tenants_run() {
    is_whole && has_secret && responds shop 200 1 2 3 4 && responds guarded 403 1 2 3 4 &&
        prints 1 "kubectl -n shop get deployments -o jsonpath='{..availableReplicas}'" '2 2'
}
is_closed() { ! nsenter --net="$(client_network)" curl -fsS -m 2 http://10.43.0.81 2>/dev/null || fail 'a policy has let a request pass'; }
replace() {
    stop "$1"
    start_machine "$1"
    eventually on 2 'fairlead net status'
    eventually tenants_run
    prints 1 "$IDENTITIES" "$before"
}
restore() {
    stop 1
    on 1 "fairlead server --restore $1" &>>commands.log
    start_machine 1
    has_secret
}

step 'a cluster of the release, in which a tenant has what it can no longer ask for'
start_cluster
for namespace in shop operated; do
    on 1 "kubectl create namespace $namespace; kubectl -n $namespace create rolebinding tenant --clusterrole=edit --user=tenant" >/dev/null
done
cat >shop.yaml <<END
$(deployment shop "containers: [{name: main, image: '$IMAGE', envFrom: [{secretRef: {name: till}}]}]")
---
$(deployment collector "$PRIVILEGED")
---
{apiVersion: v1, kind: Secret, metadata: {name: till}, stringData: {pin: '4711'}}
---
{apiVersion: v1, kind: Service, metadata: {name: shop}, spec: {selector: {app: shop}, ports: [{port: 80}]}}
---
$(route shop shop.test /)
---
$(route shared changing.test /index.html)
END
echo "{apiVersion: v1, kind: Pod, metadata: {name: bare}, spec: {$PRIVILEGED}}" >bare.yaml
eventually on 1 "$TENANT -n shop apply -f shop.yaml"
eventually on 1 "$TENANT -n operated apply -f bare.yaml; kubectl -n operated wait pod/bare --for=condition=Ready"
eventually tenants_run
on 1 'fairlead snapshot save before.db' &>>commands.log

step "the changelog's steps"
PATH=$NEW_PATH
rejects 1 'fairlead why --upgrade' 'the user tenant cannot create its replacement'
grep -qF changing.test rejected.out
on 1 'kubectl label namespace operated pod-security.kubernetes.io/enforce=privileged' >/dev/null
before=$(on 1 "$IDENTITIES" | xargs)
start_requests
began=$EPOCHREALTIME

step 'two servers are upgraded, and rolled back'
for machine in 2 1; do replace $machine; done
PATH=$OLD_PATH
for machine in 1 2; do replace $machine; done

step 'all machines are upgraded'
PATH=$NEW_PATH
for machine in 2 1 3 4; do replace $machine; done
check_requests "$began" "$EPOCHREALTIME" 0 'service|address-.*'
stop_requests
eventually on 1 'etcdctl get /registry/secrets/shop/till | grep -a k8s:enc:'

step 'the tenant keeps what it had, and gets no more'
on 1 "$TENANT -n shop apply -f shop.yaml; $TENANT -n shop rollout restart deployment/collector" >/dev/null
on 1 "$TENANT -n shop rollout status deployment/collector --timeout=3m; $TENANT -n operated replace --force -f bare.yaml" >/dev/null
rejects 1 "$TENANT -n shop apply -f bare.yaml" pod-security.kubernetes.io/enforce
route taken public.test /login >taken.yaml
rejects 1 "$TENANT -n shop apply -f taken.yaml" public.test
prints 1 'curl -fsS -m 5 -H "Host: changing.test" http://10.0.0.4/index.html | cut -c-5' shop-

for machine in 4 3 2 1; do
    step "n$machine is drained and rebooted"
    on 1 "kubectl drain n$machine --ignore-daemonsets --force --timeout=3m" &>>commands.log
    stop $machine
    power_off $machine
    boot $machine
    start_machine $machine
    on 1 "kubectl uncordon n$machine" >/dev/null
    # The client is a bare pod, which a drain deletes.
    eventually on 1 'kubectl apply -f applications.yaml'
    eventually tenants_run
    is_closed
done

step 'a backup from after the rotations is restored, and so is the one from before the upgrade'
on 1 'fairlead certificate rotate-service-account-key; fairlead secrets-encrypt rotate-keys; fairlead snapshot save after.db' &>>commands.log
for machine in 2 3; do power_off $machine; done
restore after.db
restore before.db
eventually prints 1 'kubectl -n operated get pod bare -o name' pod/bare
