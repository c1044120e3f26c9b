# docs/cluster/provisioning.md#manifests: manifests and token files as editors and shells save them.
# shellcheck shell=bash
readonly MANIFESTS=/var/lib/fairlead/server/manifests MARK=$'\xef\xbb\xbf'
map() { printf 'apiVersion: v1\nkind: ConfigMap\nmetadata: {name: %s, namespace: default, labels: {saved: "yes"}}\n' "$1"; }
first_server

step 'a token file begins with a byte order mark'
printf '%s%s\r\n' "$MARK" "$(on 1 "$(manual cluster/setup.md agent-token)")" >token
start_node 2 'fairlead agent --server https://10.0.0.1:6443 --token-file token'
eventually has_logged_or_ended 2 'the agent is ready'

step 'manifests in UTF-16 and with a mark in each document are applied, and two objects without a separator are not'
map wide | iconv -t UTF-16 >wide.yaml
printf '%s%s\n---\n%s%s\n' "$MARK" "$(map marked-1)" "$MARK" "$(map marked-2)" >marked.yaml
{ map joined-1; map joined-2; } >joined.yaml
map plain >plain.yaml
on 1 "mkdir -p $MANIFESTS; cp joined.yaml marked.yaml plain.yaml wide.yaml $MANIFESTS"
eventually prints 1 "kubectl get configmaps -l saved -o jsonpath='{..name}'" 'marked-1 marked-2 plain wide'
logs 1 joined.yaml
logs 2 'the agent is ready'

step "an edit of a Pod's repeated ports is reported"
write_pod() {
    cat >repeats.yaml <<END
{apiVersion: v1, kind: Pod, metadata: {name: repeats, namespace: default},
  spec: {containers: [{name: c, image: '$IMAGE', ports: [{containerPort: 53, name: a}, {containerPort: 53, name: $1}]}]}}
END
    on 1 "mv repeats.yaml $MANIFESTS"
}
write_pod b
eventually prints 1 "kubectl get pod repeats -o jsonpath='{..ports[*].name}'" 'a b'
write_pod c
logs 1 'pod updates may not change fields'
