#!/bin/bash
# Three members with containers: divided replicas, a Service across them, the loss of one, and its return.
. "$(dirname "$0")/common.sh"

ready() { for n in "$@"; do member "$n" get deployment web -o 'jsonpath={.status.readyReplicas}/{.status.replicas} '; done; }
endpoints() { member 1 get endpointslices -l multicluster.kubernetes.io/service-name=web -o 'jsonpath={..addresses[0]}' | wc -w; }
request() { member 1 exec deployment/web -- sh -c 'for i in $(seq 20); do timeout 3 wget -qO- web.default.svc.clusterset.local || exit; done; echo done'; }
pods_of() { member "$1" get pods -o 'jsonpath={.items[*].metadata.name}' | tr ' ' '|'; }
power() { kubectl -n fairlead-federation annotate clusterprofile member-2 "dev.fairlead.io/power$1"; }

kubectl apply -f "$here/web.yaml"
kubectl create -f - <<<'{"apiVersion": "multicluster.x-k8s.io/v1beta1", "kind": "ServiceExport", "metadata": {"name": "web"}}'
kubectl rollout status deployment/web --timeout=120s
expect '^3/3 3/3 3/3 $' ready 1 2 3
await '^9$' endpoints
await "hello ($(pods_of 2)).*done" request

power =off
await '^(4/4 5/5|5/5 4/4) $' ready 1 3
await ' 9/9 ' kubectl get deployment web
await 'member-2 +Lost +0/0 +failed over' federation status
await '^9$' endpoints
expect done request

power -
await '^3/3 3/3 3/3 $' ready 1 2 3
await ' 9/9 ' kubectl get deployment web
await "hello ($(pods_of 2)).*done" request
