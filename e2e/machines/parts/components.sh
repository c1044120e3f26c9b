# docs/cluster/components.md: one process for each component, and the messages for flags that are left out.
. "$TESTS/application.sh"
prepare_machines

step 'missing flags are named'
start_control_plane --allocate-node-cidrs=false
run_nodeagent 4 --client-ca-file=
eventually on 4 "kubectl get node n4 -o jsonpath='{..message}' | grep -e --allocate-node-cidrs"
stop_component 4 controllers
run_component 4 controllers 'fairlead controllers'
deploy_application first n4
on 4 'kubectl rollout status deployment/first --timeout=3m' >/dev/null
rejects 4 'kubectl logs deployment/first' --client-ca-file
rejects 4 'kubectl exec deployment/first -- busybox true' --client-ca-file

step 'a second run renews the certificates, and keeps edits aside'
echo --v=2 >>cluster/n4/scheduler/flags
cp cluster/n4/nodeagent/pki/node.crt old.crt
on 4 "$(manual cluster/components.md 'fairlead components')" >>components.log
grep -qe --v=2 cluster/n4/scheduler/flags.old-1
! cmp -s old.crt cluster/n4/nodeagent/pki/node.crt || fail 'a certificate was not renewed'
rejects 4 "$(manual cluster/components.md 'fairlead components' | sed 's/components cluster/components other/')" "another cluster's data"
[ ! -e other ]
stop_component 4 nodeagent
run_nodeagent 4

step 'an application'
check_application first first

step 'the store does not show a Secret'
on 4 'kubectl create secret generic precious --from-literal=value=only-in-a-secret' >/dev/null
prints 4 'kubectl get secret precious -o jsonpath={.data.value} | base64 -d' only-in-a-secret
on 1 'etcdctl get /registry/secrets/default/precious' | grep -a k8s:enc:secretbox >/dev/null

step "no component has an administrator's rights"
configs=$(find cluster/n? -name '*kubeconfig')
[ "$(wc -l <<<"$configs")" = 6 ] || fail "unexpected kubeconfigs: $configs"
grant='create clusterrolebinding all --clusterrole=cluster-admin --group=system:authenticated'
for config in $configs; do rejects 4 "kubectl --kubeconfig $config $grant" forbidden; done
pki=cluster/n4/apiserver/pki
rejects 4 "KUBECONFIG= kubectl -s https://10.0.0.4:6443 --certificate-authority $pki/ca.crt \
    --client-certificate $pki/node-client.crt --client-key $pki/node-client.key $grant" forbidden
key=$(python3 -c 'import json; print(json.load(open("cluster/keys.json"))["ca"]["key"].splitlines()[2])')
[ "$(grep -rlF -- "$key" cluster)" = cluster/keys.json ]
