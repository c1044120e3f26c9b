# docs/cluster/secrets-and-keys.md#rotate-the-serviceaccount-key, on two servers and an agent.
# shellcheck shell=bash disable=SC2016,SC2034
readonly DATA=/var/lib/fairlead/server ROTATE='fairlead certificate rotate-service-account-key'
first_server
TOKEN=$(cat n1$DATA/server-token)
start_node 2 "$(manual cluster/setup.md 'fairlead server --server')"
start_node 3 "fairlead agent --server https://10.0.0.1:6443 --token-file n1$DATA/agent-token"
eventually prints 1 "$READY_NODES" 'n1 n2 n3'
for pod in reloads reads-once; do
    on 1 "kubectl run $pod --image=\$IMAGE --overrides='{\"spec\": {\"nodeName\": \"n3\"}}'" >/dev/null
done
on 1 'kubectl create serviceaccount ci; kubectl create serviceaccount nightly; kubectl apply -f -' >/dev/null <<'END'
{apiVersion: v1, kind: Secret, type: kubernetes.io/service-account-token,
  metadata: {name: ci, annotations: {kubernetes.io/service-account.name: ci}}}
END
of_pod() { on 1 "kubectl exec $1 -- busybox cat /var/run/secrets/kubernetes.io/serviceaccount/token"; }
of_secret() { on 1 'kubectl get secret ci -o jsonpath={.data.token} | base64 -d | grep .'; }
# gets STATUS TOKEN: at each server in SERVERS.
gets() {
    local machine
    for machine in ${SERVERS:-1 2}; do
        prints 1 "curl -sk -m 30 -o /dev/null -w %{http_code} --oauth2-bearer $2 https://10.0.0.$machine:6443/api" "$1" || return
    done
}
has_changed() { new=$("${@:2}") && [ "$new" != "$1" ]; }
for pod in reloads reads-once; do eventually of_pod $pod; done
eventually of_secret
first=$(of_pod reloads) once=$(of_pod reads-once) copied=$(of_secret) unused=$(on 1 'kubectl create token nightly')
on 1 '. /var/lib/fairlead/server/store.env; fairlead snapshot save before.db' &>>commands.log
rejects 1 "$ROTATE --finish" 'no rotation of the ServiceAccount key has begun'

step 'after the first step, old and new tokens work on every server'
on 1 "$ROTATE" &>>commands.log
eventually has_changed "$first" of_pod reloads
eventually has_changed "$copied" of_secret
for token in "$first" "$once" "$copied" "$unused" "$(of_pod reloads)" "$(of_secret)"; do gets 200 "$token"; done
prints 1 "kubectl get --raw /openid/v1/jwks | jq '.keys | length'" 2
on 2 'fairlead secrets-encrypt status' | grep -F 'rotate-service-account-key --finish' >/dev/null

step '--finish names those who go on with an old token, and no others'
while true; do
    SERVERS=2 gets 200 "$once" && gets 200 "$copied" && gets 200 "$(of_pod reloads)" || echo "at $SECONDS s" >>refused
    [ ! -e finished ] || break
    sleep 2
done &
rejects 1 "$ROTATE --finish" '2 may still depend on the old key'
touch finished
wait $!
[ ! -e refused ] || fail "a token was refused $(cat refused)"
grep -qF 'has used an old token: the pod default/reads-once' rejected.out
grep -qF 'has used an old token: a client with a token of the ServiceAccount default/ci' rejected.out

on 1 'fairlead secrets-encrypt rotate-keys' &>>commands.log
rejects 1 "$ROTATE --finish" '2 may still depend on the old key'

step '--force ends the old tokens and their watches'
on 1 'kubectl create rolebinding nightly --clusterrole=view --serviceaccount=default:nightly' >/dev/null
eventually on 1 'kubectl auth can-i watch pods --as=system:serviceaccount:default:nightly'
{ on 1 "curl -skN --oauth2-bearer $unused 'https://10.0.0.2:6443/api/v1/namespaces/default/pods?watch=1'" >watched || true; touch ended; } &
eventually grep -q ADDED watched
on 2 "$ROTATE --finish --force" &>>commands.log
for token in "$first" "$once" "$copied" "$unused"; do eventually gets 401 "$token"; done
for token in "$(of_pod reloads)" "$(of_secret)"; do gets 200 "$token"; done
eventually test -e ended
on 1 'kubectl create deployment later --image=$IMAGE; kubectl rollout status deployment/later --timeout=3m' >/dev/null

step 'a backup from before does not bring the old key back'
power_off 2
stop 1
on 1 'fairlead server --restore before.db' &>>commands.log
start_node 1 'fairlead server'
logs 1 'the server is ready'
export SERVERS=1
for token in "$first" "$copied" "$unused"; do gets 401 "$token"; done
eventually has_changed "$copied" of_secret
gets 200 "$(of_secret)"
gets 401 "$copied"
