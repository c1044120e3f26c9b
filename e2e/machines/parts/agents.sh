# docs/cluster/setup.md: one server and two agents run a Deployment.
step 'a server'
first_server --load-balancer-pool=10.0.1.7-10.0.1.7

step 'two agents'
add_agents

step 'a Deployment with a pod on each node'
deploy
pods=$(on 1 'kubectl get pods --no-headers -o custom-columns=:spec.nodeName,:metadata.name,:status.podIP | sort')
[ "$(cut -d' ' -f1 <<<"$pods" | xargs)" = 'n1 n2 n3' ]
while read -r node pod address; do
    eventually prints $((${node#n} % 3 + 1)) "curl -fsS -m 5 http://$address" "$pod"
    eventually prints 1 "kubectl logs $pod" "$pod"
done <<<"$pods"

step 'huge pages are off for the components, and not for containers'
prints 2 "grep THP_enabled /proc/$(component 2 nodeagent)/status" 'THP_enabled: 0'
prints 1 'kubectl exec deployment/web -- busybox grep THP_enabled /proc/1/status' "$(grep THP_enabled /proc/self/status | xargs)"

step 'a Service, by its name from a pod and by its address from the pool'
on 1 'kubectl expose deployment web --port=80 --type=LoadBalancer' >/dev/null
eventually prints 1 'kubectl exec deployment/web -- busybox timeout 5 wget -qO- http://web | cut -c-4' web-
eventually prints 1 "kubectl get service web -o jsonpath='{..ingress[0].ip}'" 10.0.1.7
eventually prints 2 'curl -fsS -m 5 http://10.0.1.7 | cut -c-4' web-
eventually on 2 'curl -fsS -m 5 --cacert /var/lib/fairlead/agent/pki/ca.crt https://10.43.0.1/version'

step 'metrics need a certificate or a token with the right to read them'
pki=/var/lib/fairlead/server/pki
status="curl -sk -m 30 -o /dev/null -w '%{http_code} ' 'https://127.0.0.1:{10250,10257,10258,10259}/metrics'"
eventually prints 1 "$status --cert $pki/admin.crt --key $pki/admin.key" '200 200 200 200'
prints 1 "$status --oauth2-bearer ${TOKEN: -23}" '403 403 403 403'
prints 1 "$status --cert $pki/store-client.crt --key $pki/store-client.key" '401 401 401 401'

step "an agent's token and disk give no more than a node's rights"
as_agent="KUBECONFIG= kubectl --server https://10.0.0.1:6443 --certificate-authority /var/lib/fairlead/agent/pki/ca.crt --token ${TOKEN: -23}"
rejects 2 "$as_agent get secret -n kube-system fairlead-keys" Forbidden
rejects 2 'kubectl --kubeconfig /var/lib/fairlead/agent/pki/node.kubeconfig get secret -n kube-system fairlead-keys' Forbidden
for name in n3 n1 new; do
    request=$(openssl req -new -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout $name.key -subj "/O=system:nodes/CN=system:node:$name" 2>/dev/null | base64 -w0)
    echo "{apiVersion: certificates.k8s.io/v1, kind: CertificateSigningRequest, metadata: {name: as-$name}, spec: {request: $request,
      signerName: kubernetes.io/kube-apiserver-client-kubelet, usages: [digital signature, client auth]}}" | sed '1i ---' >csr.yaml
    on 2 "$as_agent create --validate=false -f csr.yaml" >/dev/null
done
eventually on 1 'kubectl get csr as-new | grep Issued'
prints 1 'kubectl get csr as-n1 as-n3 --no-headers | grep -c Pending' 2
identity=/var/lib/fairlead/agent/pki/node/kubelet-client-current.pem
rejects 2 "curl -sS --cacert n1/var/lib/fairlead/server/pki/store-ca.crt --cert $identity https://10.0.0.1:2379/version" curl:
logs 1 UnknownIssuer
key=$(sed -n 3p n1/var/lib/fairlead/server/pki/ca.key)
grep -rqF -- "$key" n1/var/lib/fairlead && ! grep -rqF -- "$key" n2/var/lib/fairlead || fail "an agent has the CA's key"

step 'a certificate from before a machine has joined ends when it does'
on 1 'kubectl get csr as-new -o jsonpath={.status.certificate} | base64 -d' >new.crt
as_new='curl -sk -m 30 -o /dev/null -w %{http_code} --cert new.crt --key new.key https://10.0.0.1:6443/api/v1/pods'
prints 1 "$as_new" 200
boot 4
start_node 4 "$(manual cluster/setup.md 'fairlead agent')" --node-name=new
logs 4 'the agent is ready'
eventually prints 1 "$as_new" 401

step 'a running agent and a running server come back after their Nodes are deleted'
cp -L n4$identity copy.pem
as_copy='curl -sk -m 30 -o /dev/null -w %{http_code} --cert copy.pem https://10.0.0.1:6443/api/v1/pods'
prints 1 "$as_copy" 200
cat >policy.yaml <<'END'
{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingAdmissionPolicy, metadata: {name: team}, spec: {
  matchConstraints: {resourceRules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [configmaps]}]},
  validations: [{expression: "has(object.metadata.labels) && 'team' in object.metadata.labels"}]}}
---
{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingAdmissionPolicyBinding, metadata: {name: team}, spec: {policyName: team, validationActions: [Deny]}}
END
on 1 'kubectl create -f policy.yaml' >/dev/null
eventually on 1 '{ kubectl annotate configmap -n kube-system fairlead-settings a=b --dry-run=server 2>&1 || true; } | grep ValidatingAdmissionPolicy'
on 1 'kubectl delete node new n1' >/dev/null
for machine in 1 4; do logs $machine 'the apiserver rejects the client certificate'; done
eventually prints 1 'kubectl get configmaps -n kube-system -l fairlead.io/deleted-node -o jsonpath={..data.key} | wc -w' 2
eventually on 4 'kubectl --kubeconfig /var/lib/fairlead/agent/pki/node.kubeconfig get pods'
eventually prints 1 "$READY_NODES" 'n1 n2 n3 new'
on 1 'kubectl delete -f policy.yaml' >/dev/null

step 'a copy of a key stays revoked once its machine has joined again'
eventually prints 1 "$as_copy" 401
request=$(openssl req -new -key copy.pem -subj /O=system:nodes/CN=system:node:new | base64 -w0)
sed -i "s/as-new/as-copy/; s|request: [^,]*|request: $request|" csr.yaml
on 2 "$as_agent create --validate=false -f csr.yaml" >/dev/null
eventually on 1 'kubectl get csr as-copy | grep Denied'

step 'a Node that is created from a copy of the deleted one gets a new key too'
cp -L n4$identity copy.pem
named="kubectl get node new -o jsonpath='{.metadata.annotations.fairlead\.io/node-key}'"
old=$(on 1 "$named")
# A running agent could register again between the delete and the create.
nodeagent=$(component 4 nodeagent)
on 4 "kill -STOP $nodeagent"
on 1 'kubectl get node new -o yaml | kubectl replace --force -f -' >/dev/null
on 4 "kill -CONT $nodeagent"
eventually on 1 "$named | grep -v $old"
eventually on 4 'kubectl --kubeconfig /var/lib/fairlead/agent/pki/node.kubeconfig get pods'
eventually prints 1 "$as_copy" 401

step 'a request for a name in use is not approved later, once its token is revoked'
bootstrap=${TOKEN: -23}
on 1 "kubectl delete secret -n kube-system bootstrap-token-${bootstrap%.*}" >/dev/null
power_off 3
as_n3="curl -sk -m 30 -o /dev/null -w %{http_code} --cert $PWD/n3$identity https://10.0.0.1:6443/api/v1/pods"
prints 1 "$as_n3" 200
on 1 'kubectl delete node n3; kubectl label csr as-n3 a=b' >/dev/null
sleep 3
prints 1 'kubectl get csr as-n3 --no-headers | grep -c Pending' 1

step "a deleted Node's certificate has ended"
eventually prints 1 "$as_n3" 401
