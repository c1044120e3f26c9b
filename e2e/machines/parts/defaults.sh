# SECURITY.md: what one server keeps apart by default. Each step also checks the ordinary use beside what it refuses.
# shellcheck shell=bash disable=SC2016,SC2034
readonly DATA=/var/lib/fairlead/server CHOSEN=a-token-that-someone-has-chosen
if [ "$(uname -m)" = x86_64 ]; then readonly ADD_KEY=248 KEYCTL=250; else readonly ADD_KEY=217 KEYCTL=219; fi
build_image
for machine in 1 2; do boot $machine; done
# systemd gives a service a session keyring too.
start_node 1 "exec perl -e 'syscall($KEYCTL, 1, 0); exec @ARGV' fairlead server --token=$CHOSEN"
logs 1 'the server is ready'
profile[1]=$(manual cluster/setup.md KUBECONFIG= | grep ^export)

apply() { cat >applied.yaml; eventually on 1 'kubectl apply -f applied.yaml'; }
# pod NAME [FIELDS_OF_ITS_CONTAINER]
pod() {
    apply <<END
---
{apiVersion: v1, kind: Pod, metadata: {name: $1, labels: {app: $1}}, spec: {nodeName: n1, volumes: [{name: host, hostPath: {path: /}}],
  containers: [{name: main, image: "$IMAGE", volumeMounts: [{name: host, mountPath: /host}], ${2:-}}]}}
END
}
apply <<'END'
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: coredns-custom, namespace: kube-system},
  data: {corp.server: "corp.test {\n forward . 10.0.0.254:5353\n}"}}
END
pod source "command: [busybox, sh, -c, 'while echo tick; do sleep 0.2; done | nc -l -p 81']"
pod inside 'securityContext: {privileged: true}, ports: [{containerPort: 80, hostPort: 7001, hostIP: 127.0.0.1}]'
for name in source inside; do eventually on 1 "kubectl exec $name -- busybox true"; done

step "a command finds the key that it has added to its session keyring, and not that of another, in any container"
cat >keyring.pl <<END
(\$type, \$name) = ("user", "probe");
for (1, 2) { print 0 + (syscall($KEYCTL, 10, -3, \$type, \$name, 0) > 0), "\n"; syscall($ADD_KEY, \$type, \$name, \$name, 5, -3) }
END
for name in source inside source; do prints 1 "kubectl exec -i $name -- busybox chroot /host /usr/bin/perl <keyring.pl" '0 1'; done

step 'a backup does not show a Secret'
on 1 'kubectl create secret generic precious --from-literal=value=only-in-a-secret' >/dev/null
encoded=$(on 1 'kubectl get secret precious -o jsonpath={.data.value}')
[ "$(base64 -d <<<"$encoded")" = only-in-a-secret ]
on 1 ". $DATA/store.env; fairlead snapshot save backup.db" &>>commands.log
grep -qa /registry/secrets/default/precious backup.db
! grep -qa -e "$encoded" -e only-in-a-secret backup.db || fail 'the backup shows the Secret'

step "the store of dev's data directory does not show a Secret, which the next run still reads"
# in_dev SCRIPT: runs it on a cluster that then ends.
in_dev() {
    on 2 "export KUBECONFIG=dev.kubeconfig
        fairlead dev --runtime=fake --nodes=0 --data-dir dev --kubeconfig dev.kubeconfig &>dev.log &
        until grep -qs '^Ready in' dev.log; do kill -0 \$!; sleep 0.2; done
        $1
        kill \$!; wait \$!; rm dev.log"
}
in_dev 'kubectl create secret generic precious --from-literal=value=only-in-a-secret
    kubectl create configmap plain --from-literal=value=only-in-a-map' >/dev/null
grep -rqa only-in-a-map dev/store
! grep -rqa -e "$encoded" -e only-in-a-secret dev/store || fail "dev's store shows the Secret"
[ "$(in_dev 'kubectl get secret precious -o jsonpath={.data.value}')" = "$encoded" ]

step "the name * in a role grants no pod's logs"
every_log="kubectl get --raw '/api/v1/namespaces/default/pods/*/log?retained=true'"
on 1 "kubectl create role star --verb=get --resource=pods/log --resource-name='*'; kubectl create rolebinding star --role=star --user=ann
    kubectl create rolebinding view --clusterrole=view --user=bob" >/dev/null
eventually on 1 "$every_log --as=bob"
rejects 1 "$every_log --as=ann" Forbidden

step 'the journal shows a user nothing of the writes that they may not read'
# More than a page holds.
printf -- '---\n{apiVersion: v1, kind: ConfigMap, metadata: {name: map-%s}}\n' {0..500} >maps.yaml
on 1 'kubectl create --validate=false -f maps.yaml' >/dev/null
page="kubectl get --raw '/apis/journal.fairlead.io/v1?namespace=default&limit=1'"
prints 1 "$page --as=bob | jq '(.entries | length), .next > 0'" '1 true'
prints 1 "$page --as=ann | jq '(.entries | length), .next > 0'" '0 false'

step "a binding for everyone gives a federation's member nothing"
on 1 'kubectl create clusterrolebinding everyone --clusterrole=view --group=system:authenticated' >/dev/null
may_list() { prints 1 "kubectl auth can-i list pods --as=system:serviceaccount:$1:agent || true" "$2"; }
eventually may_list east yes
may_list fairlead-member-east no

step 'a policy stops a connection that is open, which goes on when the policy is deleted'
pod reader "command: [busybox, sh, -c, 'sleep 3600 | nc $(on 1 'kubectl get pod source -o jsonpath={.status.podIP}') 81']"
ticks() { on 1 'kubectl logs reader | wc -l'; }
# gets_ticks yes|no: in the next two seconds.
gets_ticks() { before=$(ticks) && sleep 2 && after=$(ticks) && [ "$( ((after > before)) && echo yes || echo no)" = "$1" ]; }
eventually gets_ticks yes
apply <<<$'---\n{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: closed}, spec: {podSelector: {}}}'
eventually gets_ticks no
on 1 'kubectl delete networkpolicy closed' >/dev/null
eventually gets_ticks yes

step 'an element that another program changes is restored'
reaches_api() { on 1 'curl -sk -m 2 https://10.43.0.1/version'; }
eventually reaches_api
element='element inet fairlead-proxy frontends-ip { 10.43.0.1 . tcp . 443'
on 1 "nft 'delete $element }; add $element : drop }'"
eventually reaches_api

step 'a container waits while apparmor_parser fails, and starts on a node without AppArmor'
mkdir sbin
ln -s /bin/false sbin/apparmor_parser
on 1 'mount -t overlay -o lowerdir=$PWD/sbin:/usr/sbin overlay /usr/sbin; mount -t tmpfs tmpfs /sys/kernel/security
    mkdir /sys/kernel/security/apparmor; touch /sys/kernel/security/apparmor/profiles'
pod confined
eventually on 1 "kubectl get pod confined -o yaml | grep -e 'failed to load the AppArmor profile' -e 'phase: Running'"
prints 1 'kubectl get pod confined -o jsonpath={.status.phase}' Pending
on 1 'umount --lazy /usr/sbin /sys/kernel/security'
eventually prints 1 'kubectl get pod confined -o jsonpath={.status.phase}' Running

step "an agent joins with the agents' token, and not with the servers' chosen one"
start_node 2 "fairlead agent --server https://10.0.0.1:6443 --token=$CHOSEN"
eventually has_logged_or_ended 2 'the agent is ready'
grep -qF 'has another token for agents' n2.log || fail "the agent has joined with the servers' token"
readonly AGENT="fairlead agent --server https://10.0.0.1:6443 --token-file n1$DATA/agent-token"
start_node 2 "$AGENT"
logs 2 'the agent is ready'

step "a host port on loopback does not open the node's loopback after a flush"
eventually prints 1 'curl -fsS -m 5 http://127.0.0.1:7001' inside
on 1 'mkdir www; echo of-the-node >www/index.html; busybox httpd -p 127.0.0.1:7002 -h www'
on 1 "kubectl exec inside -- busybox sh -c 'ip address flush dev lo; echo 1 >/proc/sys/net/ipv4/conf/eth0/route_localnet'"
httpd=$(grep -lsaP '^busybox.httpd.-f' /proc/[0-9]*/cmdline | cut -d/ -f3 | sort -n | head -n 1 || true)
stop 1
on 1 'nft flush ruleset'
status=0
nsenter --target "$httpd" --net curl -s -m 2 http://127.0.0.1:7002 || status=$?
[ $status = 28 ] || fail "the pod's request has not timed out, but ended with the status $status"
prints 1 'curl -fsS -m 5 http://127.0.0.1:7002' of-the-node

step 'a node that starts without an apiserver sends no name of a stub domain to its own resolver'
# The machines' resolver, and that of the stub domain.
for server in 53:192.0.2.1 5353:192.0.2.2; do
    dnsmasq --conf-file=/dev/null --no-resolv --bind-interfaces --listen-address=10.0.0.254 --user=root --pid-file= \
        --port="${server%:*}" --address="/#/${server#*:}"
done
resolves() { prints 2 "dig +short +tries=1 @169.254.20.10 $1" "$2"; }
power_off 2
boot 2
start_node 2 "$AGENT"
eventually on 2 'dig +tries=1 +timeout=20 @169.254.20.10 db.corp.test | grep status:'
resolves db.corp.test ''
start_node 1 'fairlead server'
eventually resolves db.corp.test 192.0.2.2
resolves elsewhere.test 192.0.2.1
