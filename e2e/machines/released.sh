# What parts/fixture.sh and parts/released.sh share: a server (n1) and a hub (n2), and what they serve.
build_image
for machine in 1 2; do
    boot $machine
    profile[machine]=$(manual cluster/setup.md KUBECONFIG= | grep ^export)
done

# The fixture's journal and logs must not expire.
start_both() {
    start_node 1 'fairlead server' --secrets-encryption --disable=network \
        --apiserver-arg=--journal-max-age=200000h --nodeagent-arg=--log-retention-age=200000h
    start 2 'fairlead federation hub' --secrets-encryption
    for machine in 1 2; do logs $machine 'the server is ready'; done
}

served() {
    local objects="-o jsonpath='{range .items[*]}{.kind} {.metadata.name} {.metadata.uid} {.spec}{.data}{\"\\n\"}{end}'"
    on 1 "kubectl get secrets,logdestinations $objects
        fairlead secrets-encrypt status
        sha256sum /var/lib/fairlead/server/{pki/ca.crt,server-token}
        fairlead logs pod/gone
        kubectl get --raw '/apis/journal.fairlead.io/v1?resource=secrets&namespace=default&name=precious' |
            python3 -c 'import json, sys; print(*((it[\"revision\"], it[\"verb\"], it[\"user\"]) for it in json.load(sys.stdin)[\"entries\"]))'" &&
        on 2 "kubectl get placementpolicies,clusterprofiles,works --all-namespaces $objects"
}
