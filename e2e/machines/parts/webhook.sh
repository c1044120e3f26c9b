# docs/cluster/setup.md: a server reboots while a webhook that fails closed is down. It and its pods start all the same.
first_server
eventually on 1 'kubectl -n kube-system run guard --image=$IMAGE'
eventually prints 1 'kubectl -n kube-system logs guard' guard
# As after an upgrade, the start has an object to create.
on 1 'kubectl delete clusterrolebinding fairlead:join; kubectl create -f -' >/dev/null <<'END'
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: guard}
webhooks:
  - name: guard.example.com
    admissionReviewVersions: [v1]
    sideEffects: None
    failurePolicy: Fail
    clientConfig: {service: {namespace: kube-system, name: guard}}
    namespaceSelector: {matchExpressions: [{key: kubernetes.io/metadata.name, operator: NotIn, values: [kube-system, kube-node-lease]}]}
    rules: [{apiGroups: ['*'], apiVersions: ['*'], operations: ['*'], resources: ['*']}]
END
is_closed() { on 1 'kubectl auth can-i get pods 2>&1 || true' | grep -F guard.example.com; }
eventually is_closed

step 'the reboot'
power_off 1
boot 1
start_node 1 'fairlead server'
logs 1 'the server is ready'
is_closed >/dev/null
eventually prints 1 "kubectl -n kube-system get pod guard -o jsonpath='{..restartCount} {..ready}'" '1 true'

step 'the controllers and the scheduler work'
on 1 'kubectl -n kube-system create deployment more --image=$IMAGE' >/dev/null
eventually prints 1 'kubectl -n kube-system get deployment more -o jsonpath={.status.readyReplicas}' 1

step 'the missing object is created once that is possible'
rejects 1 'kubectl get clusterrolebinding fairlead:join' NotFound
on 1 'kubectl delete validatingwebhookconfiguration guard' >/dev/null
eventually on 1 'kubectl get clusterrolebinding fairlead:join'
