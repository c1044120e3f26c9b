# docs/helm.md on one server, with the image in ETCD_IMAGE. All members share the node.
. "$TESTS/chaos.sh"
build_image
boot 1
start_node 1 'fairlead server' --image-archive="$ETCD_IMAGE"
ln -s "$TESTS/../../packaging" packaging
export KUBECONFIG=$PWD/n1/var/lib/fairlead/server/admin.kubeconfig
IFS=: read -r REPOSITORY TAG < <(tar -xOf "$ETCD_IMAGE" index.json | jq -r '.manifests[0].annotations["io.containerd.image.name"]')
export REPOSITORY TAG

fail() {
    echo "failed: $*" >&2
    kubectl get pods,pvc >&2 || true
    for pod in $(kubectl get pods -o name); do kubectl logs --tail=12 --prefix "$pod" >&2 || true; done
    tail -n 12 ./*.log >&2 || true
    exit 1
}
# follow TEXT [SED]: runs that block of the manual.
follow() { timeout 600 bash -euo pipefail -c "$(manual helm.md "$1" | sed "${2:-}")" &>>manual.log || fail "the manual's $1"; }
is() { [ "$1" = "$2" ] || { echo "expected '$2', got '$1'" >&2; return 1; }; }
# fails_with TEXT COMMAND...
fails_with() { ! "${@:2}" &>failed.out && grep -qF -- "$1" failed.out || { cat failed.out >&2; return 1; }; }
ctl() { kubectl exec "$1" -- etcdctl "${@:2}"; }
members() { ctl etcd-0 member list | cut -d, -f1-3,6 | sort -k3; }
revision() { ctl etcd-0 get greeting -w json | jq .header.revision; }
pod_uids() { kubectl get pods etcd-{0,1,2} -o jsonpath='{.items[*].metadata.uid}'; }
# serves N: the release has N pods, and each is a ready voter.
serves() {
    is "$(kubectl get pods -l app.kubernetes.io/instance=etcd,app.kubernetes.io/component=member --no-headers | awk '{ print $2, $3 }' | uniq -c | xargs)" "$1 1/1 Running" &&
        is "$(members | cut -d, -f2,4 | uniq -c | xargs)" "$1 started, false"
}
# says POD TEXT: the pod is not ready, and its status, its log and its events have the text.
says() {
    fails_with "$2" kubectl exec "$1" -- etcd pod status && kubectl logs "$1" | grep -F -- "$2" && kubectl describe pod "$1" | grep -F -- "$2"
}
upgrade() { helm upgrade etcd packaging/helm/fairlead-store --reuse-values "$@" &>>manual.log; }

rolling_upgrade() {
    local before uid
    before=$(pod_uids)
    upgrade --set settings.snapshot-count=200 --wait
    eventually serves 3
    for uid in $(pod_uids); do [[ $before != *$uid* ]] || fail 'the upgrade has left a pod'; done
    members | diff members.before -
}
grow_and_shrink() {
    local before
    before=$(pod_uids)
    MEMBERS=5 follow 'set members'
    eventually serves 5
    MEMBERS=3 follow 'set members'
    members | diff members.before -
    # The pods return with the data of removed members, and a rollback shrinks too.
    eventually serves 3
    MEMBERS=5 follow 'set members'
    eventually serves 5
    kubectl logs etcd-4 | grep 'moved the data of a removed member'
    helm rollback etcd --wait &>>manual.log
    eventually serves 3
    members | diff members.before -
    is "$(pod_uids)" "$before"
}
are_gone() {
    local uids
    uids=$(kubectl get pods -o jsonpath='{.items[*].metadata.uid}') && ! grep -qFf <(printf '%s\n' "$@") <<<"$uids"
}
# kubectl's own wait can hang if a pod is created again at once (kubernetes#135562).
delete_pods() {
    local grace=$1 uids
    shift
    uids=$(kubectl get pods "$@" -o jsonpath='{.items[*].metadata.uid}')
    kubectl delete pods "$@" --grace-period="$grace" --wait=false >/dev/null
    eventually are_gone $uids
}
lose_all_pods() {
    delete_pods 1 etcd-{0,1,2}
    eventually serves 3
    members | diff members.before -
}
lose_one_volume() {
    POD=etcd-1 follow 'delete pvc'
    eventually serves 3
    is "$(members | grep -cFf members.before)" 2
}
lose_volumes() {
    kubectl delete pvc "${@/#/store-}" --wait=false >/dev/null
    delete_pods -1 "$@"
}

logs 1 'the server is ready'
eventually prints 1 "$READY_NODES" n1
eventually kubectl get serviceaccount default
kubectl label namespace default pod-security.kubernetes.io/enforce=restricted >/dev/null
# The chaos suite reaches each pod at a port of the node.
follow 'certs init' "s/--hosts '/&10.0.0.1,/"
fairlead certs client admin >/dev/null
echo AGE-SECRET-KEY-1GFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPQ4EGAEX >archive.key
kubectl create secret generic archive --from-file="$TESTS/../../store/cli/tests/fixtures/archive.pub" >/dev/null
install -d -m 2770 -g 65532 archive
kubectl create -f - >/dev/null <<END
{apiVersion: v1, kind: List, items: [
  {apiVersion: v1, kind: PersistentVolume, metadata: {name: archive},
    spec: {storageClassName: shared, accessModes: [ReadWriteMany], capacity: {storage: 1Gi}, hostPath: {path: $PWD/archive}}},
  {apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: archive},
    spec: {storageClassName: shared, accessModes: [ReadWriteMany], resources: {requests: {storage: 1Gi}}}},
$(for n in 0 1 2; do echo "  {apiVersion: v1, kind: Service, metadata: {name: pod-$n},
    spec: {type: NodePort, selector: {statefulset.kubernetes.io/pod-name: etcd-$n}, ports: [{port: 2379, nodePort: 3000$n}]}},"; done)
]}
END

step 'wrong values that only the hook finds'
while read -r value text; do
    fails_with "$text" bash -c "$(manual helm.md 'helm install etcd') --set $value"
    [ -z "$(kubectl get statefulsets -o name)" ] || fail "$value has created the StatefulSet"
    helm uninstall etcd &>>manual.log
done <<'END'
settings.quota-backend-byte=1 unknown flag --quota-backend-byte
auth.existingSecret=missing root's password is empty or missing
tls.existingSecret=missing cannot use the Secret of tls.existingSecret
files.jwt.secret=missing files.jwt is empty or missing
fullnameOverride=other the certificate is not valid for other-0
END
kubectl delete jobs --all >/dev/null

step 'three members do not share a node by default; a cluster of one, without TLS and auth'
helm install lone-etcd packaging/helm/fairlead-store --set image.repository="$REPOSITORY",image.tag="$TAG",tls.enabled=false,auth.enabled=false &>>manual.log
eventually eval 'is "$(kubectl get pods -o jsonpath={..phase} | xargs -n 1 | sort | xargs)" "Pending Pending Running"'
kubectl get events | grep anti-affinity >/dev/null
helm upgrade lone-etcd packaging/helm/fairlead-store --reuse-values --set members=1 --no-hooks &>>manual.log
eventually kubectl exec lone-etcd-0 -- etcd pod found --timeout=5s
eventually ctl lone-etcd-0 put key value
helm uninstall lone-etcd --wait &>>manual.log

step 'install, and found'
follow 'helm install etcd' '$s/$/,spreading=preferred,archive.existingClaim=archive,archive.keySecret=archive,resources.requests.memory=64Mi/'
eventually says etcd-1 'etcd pod found'
follow 'pod found'
eventually serves 3
follow 'put greeting'
members >members.before
fails_with 'already has data' kubectl exec etcd-0 -- etcd pod found
fails_with 'cannot change' helm upgrade etcd packaging/helm/fairlead-store --reuse-values --set tls.enabled=false,tls.existingSecret=
PASSWORD=$(kubectl get secret etcd-root -o jsonpath='{.data.password}' | base64 -d)
CHAOS_ACCESS=(--endpoints=https://10.0.0.1:30000,https://10.0.0.1:30001,https://10.0.0.1:30002 --cacert=ca.crt --cert=admin.crt --key=admin.key)
eventually fails_with 'permission denied' etcdctl "${CHAOS_ACCESS[@]}" get greeting
fails_with 'deadline exceeded' etcdctl "${CHAOS_ACCESS[@]::2}" --user="root:$PASSWORD" get greeting
CHAOS_ACCESS+=(--user="root:$PASSWORD")
address=$(kubectl get pod etcd-0 -o jsonpath='{.status.podIP}')
on 1 "curl -fsS http://$address:2381/metrics" | grep -x 'etcd_server_has_leader 1' >/dev/null
on 1 "curl -fsSk --cert etcd.crt --key etcd.key https://$address:2380/version" >/dev/null
rejects 1 "curl -fsSk --cert admin.crt --key admin.key https://$address:2380/version" 'curl: ('
kubectl create namespace outside >/dev/null
eventually kubectl -n outside run web --image="$IMAGE"
eventually kubectl -n outside exec web -- busybox nc -w 2 "$address" 2379 -e busybox true
fails_with 'nc: ' kubectl -n outside exec web -- busybox nc -w 2 "$address" 2380 -e busybox true
eventually eval 'is "$(kubectl get pdb etcd -o jsonpath={.status.disruptionsAllowed})" 1'

step 'under the chaos suite: upgrade, grow and shrink, lose all pods, lose one volume'
for fault in rolling_upgrade grow_and_shrink lose_all_pods lose_one_volume; do
    echo "- {name: $fault, for: 1s, timeout: 10m, may-go-unnoticed: $([ $fault = grow_and_shrink ] && echo true || echo false), start: bash fault.sh $fault}"
done | sed '1i faults:' >faults.yaml
STORE_COMMAND='' run_chaos 0 --faults=faults.yaml --rate=100

step 'a member that hangs is restarted'
upgrade --set livenessProbe.periodSeconds=2,livenessProbe.failureThreshold=2 --wait
eventually serves 3
hung=$(grep -lszx ETCD_NAME=etcd-2 $(grep -lszx store /proc/[0-9]*/cmdline | sed s/cmdline/environ/) | cut -d/ -f3 || true)
kill -STOP "$hung"
eventually eval 'is "$(kubectl get pod etcd-2 -o jsonpath={..restartCount})" 1'
eventually serves 3

step 'two lost volumes'
before=$(revision)
lose_volumes etcd-0 etcd-1
for pod in etcd-{0,1,2}; do eventually says $pod 'etcd pod recover'; done
upgrade
eventually fails_with 'etcd-0 is empty; etcd-1 is empty; etcd-2 has data' kubectl exec etcd-0 -- etcd pod found
POD=etcd-2 follow 'pod recover'
eventually serves 3
is "$(ctl etcd-1 get greeting --print-value-only)" hello
(($(revision) > before + 1000000000 && $(revision) < 10 ** 14))
grep 'the archive is not newer' manual.log >/dev/null

step 'three lost volumes, and a restore of the archive'
ctl etcd-0 put greeting archived >/dev/null
kubectl exec -i etcd-0 -- etcd snapshot drill /archive --key-file /dev/stdin <archive.key &>>manual.log
lose_volumes etcd-{0,1,2}
upgrade
helm rollback etcd &>>manual.log
helm get manifest etcd | kubectl apply --server-side --field-manager=helm -f - >/dev/null
for pod in etcd-{0,1,2}; do eventually says $pod 'all volumes are empty'; done
for volume in $(kubectl get pvc store-etcd-{0,1,2} -o jsonpath='{..volumeName}'); do is "$(ls n1/var/lib/fairlead/*/volumes/$volume)" peer-url; done
export ARCHIVE=/archive TIMELINE
TIMELINE=$(kubectl exec etcd-0 -- etcd snapshot ls /archive | grep -o '^timeline-[0-9a-f]*' | tail -n 1)
fails_with encrypted bash -c "$(manual helm.md '"$ARCHIVE"')"
follow '"$ARCHIVE"' 's,exec,& -i,; s,$, --key-file /dev/stdin <archive.key,'
eventually serves 3
is "$(ctl etcd-2 get greeting --print-value-only)" archived

step 'a cut snapshot, and a restore that takes ten times what the liveness probe allows'
lose_volumes etcd-{0,1,2}
eventually says etcd-0 'all volumes are empty'
head -c 5000 backup.db | fails_with 'nothing was founded' kubectl exec -i etcd-0 -- etcd pod restore -
mv backup.db saved.db
mkfifo backup.db
{ head -c 5000 saved.db; sleep 40; tail -c +5001 saved.db; } >backup.db &
follow '<backup.db'
eventually serves 3
is "$(ctl etcd-1 get greeting --print-value-only)" hello
is "$(kubectl get pods etcd-{0,1,2} -o jsonpath='{..restartCount}')" '0 0 0'
helm uninstall etcd --wait &>>manual.log
is "$(kubectl get pvc -o name | grep -c /store-etcd)" 5

step "the move from etcd with Bitnami's root password"
etcd --data-dir=old &>old.log &
export PASSWORD=bitnami
kubectl create secret generic old-etcd --from-literal=etcd-root-password=$PASSWORD >/dev/null
eventually etcdctl put app/key old
for command in "put app/key new" "put app/leased yes --lease=$(etcdctl lease grant 3600 | cut -d' ' -f2)" "user add root:$PASSWORD" \
    'user add app:word' 'role add app' 'role grant-permission app readwrite app/ --prefix' 'user grant-role app app' 'auth enable'; do
    etcdctl $command &>>manual.log
done
kubectl create secret generic jwt --from-literal=key="$(openssl rand -hex 32)" >/dev/null
echo '{files: {jwt: {secret: jwt}}, settings: {auth-token: "jwt,sign-method=HS256,priv-key=/etc/fairlead/files/jwt/key"}}' >jwt.yaml
follow 'helm install new-etcd' '$s/$/,spreading=preferred,resources.requests.memory=64Mi --values jwt.yaml/'
eventually says new-etcd-0 'all volumes are empty'
follow 'old.db'
dump() { etcdctl --user=app:word "$@" get app/ --prefix -w json | jq -c '[.header.revision, .kvs]'; }
new=--endpoints=http://$(kubectl get service new-etcd -o jsonpath='{.spec.clusterIP}'):2379
for at in '' --rev=2; do eventually eval 'is "$(on 1 "$(declare -f dump); dump $new $at")" "$(dump $at)"'; done
rejects 1 "etcdctl $new --user=app:word get other" 'permission denied'
echo '{"name": "app", "password": "word"}' >login.json
on 1 "curl -fsS -d @login.json ${new#*=}/v3/auth/authenticate" | grep '"token":"ey' >/dev/null
