#!/bin/bash
# A second member of etcd, kube-apiserver, kube-controller-manager and kube-scheduler, with a fake node. Takes five free ports.
. "$(dirname "$0")/common.sh"

upstream() { kubectl --kubeconfig upstream "$@"; }
join() { federation join --kubeconfig upstream "$@"; }
# altered SED: the token with a change in its content.
altered() { echo "fairleadfed1.$(cut -d. -f2 token | basenc -d --base64url 2>/dev/null | sed "$1" | basenc -w0 --base64url | tr -d =)"; }

bin=$FAIRLEAD_KUBERNETES_BIN store=http://127.0.0.1:$1 secret=$(openssl rand -hex 16)
openssl ecparam -genkey -noout -name prime256v1 -out sa.key
echo "$secret,admin,admin,system:masters" >tokens.csv
cat >upstream <<END
apiVersion: v1
kind: Config
clusters: [{name: u, cluster: {server: 'https://127.0.0.1:$3', certificate-authority: pki/apiserver.crt}}]
users: [{name: u, user: {token: '$secret'}}]
contexts: [{name: u, context: {cluster: u, user: u}}]
current-context: u
END
etcd --unsafe-no-fsync --listen-client-urls "$store" --advertise-client-urls "$store" --listen-peer-urls "http://127.0.0.1:$2" &>etcd.log &
"$bin/kube-apiserver" --etcd-servers "$store" --bind-address 127.0.0.1 --advertise-address 127.0.0.1 --secure-port "$3" --cert-dir pki \
    --endpoint-reconciler-type none --token-auth-file tokens.csv --authorization-mode RBAC --service-cluster-ip-range 10.0.0.0/24 \
    --service-account-issuer https://kubernetes.default.svc --service-account-{,signing-}key-file=sa.key &>apiserver.log &
await '^ok$' upstream get --raw /readyz
"$bin/kube-controller-manager" --kubeconfig upstream --leader-elect=false --secure-port 0 --flex-volume-plugin-dir volumes &>controllers.log &
"$bin/kube-scheduler" --kubeconfig upstream --leader-elect=false --secure-port 0 &>scheduler.log &
"$FAIRLEAD_BIN" nodeagent --kubeconfig upstream --runtime=fake --hostname-override=node --root-dir="$PWD/node" --pod-logs-dir="$PWD/logs" \
    --cert-dir="$PWD/node-pki" --address=127.0.0.1 --port=0 --healthz-port=0 --fail-swap-on=false &>node.log &
await ' Ready ' upstream get nodes

federation token old --label vendor=upstream >token
expect 'not a member' join
expect 'token is malformed' join --token "$(head -c 100 token)"
expect 'token expired at 1970' join --token "$(altered 's/"expires":[0-9]*/"expires":1/')"
expect 'used, revoked or altered' join --token "$(altered 's/"bearer":"/&x/')"
expect 'is a hub' federation join --token-file token
"$FAIRLEAD_BIN" federation join --kubeconfig upstream --token-file token --lease-duration 16s --clusterset --cluster-cidr 10.200.0.0/16 \
    --secure-port "$4" &>agent.log &
agent=$!
await 'old +Ready +v1.*vendor=upstream.*old: it shares no Services: its Service range 10.0.0.0/24 overlaps' federation status
expect NotFound kubectl -n fairlead-member-old get serviceaccount join

kubectl apply -f "$here/web.yaml" -f "$here/kinds.yaml"
for workload in deployment/web statefulset/db daemonset/probe; do kubectl rollout status $workload --timeout=120s; done
kubectl wait --for=condition=Complete job/once --timeout=120s
expect ' 9/9 ' kubectl get deployment web
expect ' (4/4|5/5) ' upstream get deployment web
objects() { "$@" get deployments,statefulsets,daemonsets,jobs,services,configmaps,secrets,serviceaccounts -l federation.fairlead.io/work -o name; }
await "^$(objects member 1)\$" objects upstream

metrics() { kubectl --kubeconfig /dev/null --server "https://127.0.0.1:$1" --insecure-skip-tls-verify --token "$2" get --raw /metrics; }
expect 'agent_connected.member="old". 1.*workqueue_depth.name="federation_apply"' metrics "$4" "$secret"
expect Unauthorized metrics "$4" wrong

federation leave --kubeconfig upstream
wait $agent
await ' 9/9 ' member 1 get deployment web
await NotFound kubectl -n fairlead-federation get clusterprofile old
expect "^$(objects member 1)\$" objects upstream
expect ' (4/4|5/5) ' upstream get deployment web

# `dev` serves no metrics of its hub, so a second replica of the controllers does, now that nothing moves.
"$FAIRLEAD_BIN" federation-controllers --kubeconfig "$KUBECONFIG" --secure-port "$5" &>hub.log &
reader=$(kubectl create token default)
await Forbidden metrics "$5" "$reader"
kubectl create clusterrolebinding metrics --clusterrole system:monitoring --serviceaccount default:default
await "members.state=.Ready.. 1.*objects.state=.Ready.. $(kubectl get placements -A -o name | wc -l)[^0-9]" metrics "$5" "$reader"
