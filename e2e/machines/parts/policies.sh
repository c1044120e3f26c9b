# docs/cluster/network-policy.md#the-ingress, and what else the manifests of a k3s user ask for. With RELEASE_BIN, n3 runs that release.
first_server
[ -z "$RELEASE_BIN" ] || { mkdir release; ln -s "$RELEASE_BIN" release/fairlead; profile[3]="PATH=$PWD/release:\$PATH"; }
add_agents
eventually prints 1 "$READY_NODES" 'n1 n2 n3'
readonly TRAEFIK='{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: kube-system}}, podSelector: {matchLabels: {app.kubernetes.io/name: traefik}}}'
# The nodes of this release.
readonly CURRENT="1 2 $([ -n "$RELEASE_BIN" ] || echo 3)"

apply() { cat >applied.yaml; eventually on 1 'kubectl apply -f applied.yaml'; }
policy() { apply <<<"{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: $1}, spec: {$2}}"; }
# responds HOST STATUS MACHINE...: the ingress of each machine, to a client outside.
responds() {
    local machine status
    for machine in "${@:3}"; do
        status=$(curl -s -m 5 -o /dev/null -w '%{http_code}' -H "Host: $1" "http://10.0.0.$machine") || true
        [ "$status" = "$2" ] || { echo "n$machine responds to $1 with $status, not $2" >&2; return 1; }
    done
}
times_out() { "$@" && return 1 || [[ $? =~ ^(28|143)$ ]]; }
from_client() { on 1 "kubectl exec client -- busybox sh -c 'busybox timeout 2 wget -qO- --header Host:two http://10.0.0.$1; exit \$?'"; }

for application in two:n2:30002 three:n3:30003; do
    IFS=: read -r name node port <<<"$application"
    apply <<END
{apiVersion: v1, kind: Pod, metadata: {name: $name, labels: {app: $name}}, spec: {nodeName: $node, containers: [{name: main, image: "$IMAGE"}]}}
---
{apiVersion: v1, kind: Service, metadata: {name: $name}, spec: {type: NodePort, selector: {app: $name}, ports: [{port: 80, nodePort: $port}]}}
---
{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: $name}, spec: {rules: [
  {host: $name, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: $name, port: {number: 80}}}}]}}]}}
END
done
apply <<<"{apiVersion: v1, kind: Pod, metadata: {name: client, labels: {app: client}}, spec: {nodeName: n1, containers: [{name: main, image: '$IMAGE'}]}}"
# The ingress gets no request yet, since it would keep its connections open.
eventually curl -fsS -m 2 http://10.0.0.1:30002

step 'a policy that leaves out the ingress closes every node, and an event and why say so'
policy in 'podSelector: {}, ingress: [{from: [{podSelector: {}}]}]'
eventually times_out curl -s -m 1 http://10.0.0.1:30002
eventually responds two 502 1 2 3
eventually prints 1 'kubectl get events --field-selector reason=SilentEndpoint -o jsonpath={.items[0].involvedObject.name}' two
on 1 'fairlead why ingress/two || true' | grep -F 'networkpolicy/in admits the built-in ingress' >/dev/null

step "a policy for Traefik admits every node's ingress, and no client of a node port"
policy in "podSelector: {}, ingress: [{from: [$TRAEFIK]}]"
eventually responds two 200 $CURRENT
echo 255 >/proc/sys/net/ipv4/ip_default_ttl
for machine in 1 2 3; do times_out curl -s -m 1 "http://10.0.0.$machine:30002"; done
on 1 'fairlead why ingress/two' >/dev/null

step "an ipBlock of the tunnels' addresses still admits it"
policy in 'podSelector: {}, ingress: [{from: [{ipBlock: {cidr: 10.42.0.0/16}}]}]'
for name in two three; do eventually responds $name 200 1 2 3; done

step "a pod's egress policy holds for its own node's ingress"
eventually from_client 1
policy out 'podSelector: {matchLabels: {app: client}}, policyTypes: [Egress]'
eventually times_out from_client 1
times_out from_client 3
on 1 'kubectl exec client -- busybox nslookup two.default.svc.cluster.local' >/dev/null
policy out "podSelector: {matchLabels: {app: client}}, policyTypes: [Egress], egress: [{to: [$TRAEFIK], ports: [{port: 8000}]}]"
for machine in 1 3; do eventually from_client $machine; done

step 'a flush of nftables opens no pod while its agent is stopped'
policy in 'podSelector: {}, ingress: [{from: [{podSelector: {matchLabels: {app: three}}}]}]'
address=$(on 1 'kubectl get pod two -o jsonpath={.status.podIP}')
from_three() { on 1 "kubectl exec three -- busybox timeout 2 wget -qO- http://$address"; }
eventually times_out on 1 "curl -s -m 1 http://$address"
eventually on 2 'nft list table inet fairlead-policy-guard; nft list table inet fairlead-pods-guard'
stop 2
on 2 'nft flush ruleset'
on 2 "nft 'add table inet count; add chain inet count unwrapped { type filter hook prerouting priority 0; }
    add rule inet count unwrapped iifname fairlead-vxlan counter'"
times_out on 1 "curl -s -m 2 http://$address"
! responds two 200 2 2>/dev/null || fail "the pod's own ingress has reached it"
on 2 'nft list chain inet count unwrapped' | grep -F 'packets 0 ' >/dev/null || fail 'the tunnel is open without its list of nodes'
start_node 2 "$(manual cluster/setup.md 'fairlead agent')"
eventually from_three
tables=$(on 1 'nft list tables | grep -v guard | sort')
on 1 'nft flush ruleset'
eventually prints 1 'nft list tables | grep -v guard | sort' "$(xargs <<<"$tables")"

step 'the tunnel admits only nodes'
boot 4
on 4 "ip link add tunnel type vxlan id 1 remote 10.0.0.1 dstport 8472; ip address add 10.42.9.0/16 dev tunnel; ip link set tunnel up"
for chain in before:-1 after:1; do
    on 1 "nft 'add table inet count; add chain inet count ${chain%:*} { type filter hook input priority ${chain#*:}; }
        add rule inet count ${chain%:*} ip saddr 10.0.0.4 counter'"
done
on 4 'curl -s -m 2 http://10.42.0.1 || true'
on 1 'nft list chain inet count before' | grep 'packets [1-9]' >/dev/null
on 1 'nft list chain inet count after' | grep -F 'packets 0 ' >/dev/null

step "a LoadBalancer Service leaves a node's own program its port"
on 1 'mkdir -p www; echo of-the-node >www/index.html; busybox httpd -p 7001 -h www'
eventually on 1 'kubectl get node n1 -o yaml | grep 7001/TCP'
on 1 'kubectl expose pod client --name=taker --type=LoadBalancer --port=7001 --target-port=80' >/dev/null
eventually prints 1 "kubectl get service taker -o jsonpath='{..ingress[*].ip}' | tr ' ' '\n' | sort" '10.0.0.2 10.0.0.3'
prints 3 'curl -fsS -m 5 http://10.0.0.1:7001' of-the-node

step 'so does a node port, and a program that comes later takes no node from a Service'
on 1 'busybox httpd -p 31000 -h www'
on 2 'busybox httpd -p 7001 -h www'
eventually on 1 'kubectl get node n1 -o yaml | grep 31000/TCP'
eventually on 1 'kubectl get node n2 -o yaml | grep -F 7001/TCP+default'
on 1 'kubectl create service nodeport client --tcp=80 --node-port=31000; kubectl delete networkpolicies --all' >/dev/null
eventually prints 3 'curl -fsS -m 5 http://10.0.0.2:31000' client
prints 3 'curl -fsS -m 5 http://10.0.0.1:31000 http://10.0.0.2:7001' 'of-the-node client'

step 'a claim of local-path, an unmasked /proc and a bandwidth annotation'
apply <<END
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data}, spec: {storageClassName: local-path, accessModes: [ReadWriteOnce],
  resources: {requests: {storage: 1Mi}}}}
---
{apiVersion: v1, kind: Pod, metadata: {name: builder, annotations: {kubernetes.io/egress-bandwidth: 1M}}, spec: {hostUsers: false,
  automountServiceAccountToken: false, nodeSelector: {kubernetes.io/hostname: n2}, containers: [{name: main, image: "$IMAGE",
  securityContext: {procMount: Unmasked}}]}}
---
{apiVersion: v1, kind: Pod, metadata: {name: writer}, spec: {volumes: [{name: data, persistentVolumeClaim: {claimName: data}}],
  containers: [{name: main, image: "$IMAGE", volumeMounts: [{name: data, mountPath: /data}]}]}}
END
eventually on 1 'kubectl exec writer -- busybox touch /data/file'
covered() { prints 1 "kubectl exec $1 -- busybox awk '\$2 == \"/proc/sys\" { n++ } END { print n + 0 }' /proc/mounts" "$2"; }
eventually covered builder 0
covered writer 1
eventually prints 1 'kubectl get events --field-selector reason=IgnoredSetting -o jsonpath={..involvedObject.name}' builder

if [ -n "$RELEASE_BIN" ]; then
    step 'a node that goes back to the release after a flush has an open tunnel again'
    stop 2
    on 2 'nft flush ruleset'
    profile[2]=${profile[3]}
    start_node 2 "$(manual cluster/setup.md 'fairlead agent')"
    eventually from_three
    eventually prints 2 'nft list tables | grep -c guard || true' 0
fi
