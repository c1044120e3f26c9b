# docs/moving-from-k3s.md: a k3s user's configuration and manifests, an outdated cluster.json, and directories that others use too.
readonly DATA=/var/lib/elsewhere SERVER='fairlead server --data-dir /var/lib/elsewhere'
build_image
for machine in 1 2; do boot $machine; done
profile[1]='export KUBECONFIG=/etc/fairlead/admin.kubeconfig'

step 'a start names every obstacle'
cat >wrong.yaml <<END
selinux: true
cluster-cidr: 10.42.0.0/16,fd00::/56
etcd-arg: [wrong-a=1]
kube-apiserver-arg: [wrong-b=1, profiling=false, wrong-c=1]
kube-controller-manager-arg: [wrong-d=1]
kube-scheduler-arg: [wrong-e=1]
kubelet-arg: [wrong-f=1]
END
rejects 1 'fairlead server --config wrong.yaml' 'has 8 errors'
for text in SELinux IPv6 wrong-{a..f}; do grep -q $text rejected.out; done
[ ! -e n1/var/lib/fairlead ]

step "flags replace ours, and an agent takes the server's settings"
cat >authorization.yaml <<END
apiVersion: apiserver.config.k8s.io/v1
kind: AuthorizationConfiguration
authorizers: [{type: Node, name: node}, {type: RBAC, name: rbac}]
END
cat >n1/etc/fairlead/config.yaml <<END
write-kubeconfig-mode: "0644"
secrets-encryption: true
flannel-backend: host-gw
flannel-iface: eth0
cluster-domain: home.test
disable: [coredns, local-storage, metrics-server, servicelb]
kubelet-arg: [node-ip=0.0.0.0]
kube-apiserver-arg: [anonymous-auth=false, service-account-issuer=https://issuer.test, authorization-config=$PWD/authorization.yaml]
END
on 1 "mkdir -p /var/lib/disk/photos $DATA/manifests; ln -s disk /var/lib/kubelet"
start_server() { start_node 1 "$SERVER" --store-arg=--wal-dir=/var/lib/wal; logs 1 'the server is ready'; }
start_server
logs 1 'metrics-server has no effect'
prints 1 'stat -c %a $KUBECONFIG' 644
echo 'kubelet-arg: [root-dir=/var/lib/data]' >agent.yaml
start_node 2 "fairlead agent --config agent.yaml --server https://10.0.0.1:6443 --token-file n1$DATA/agent-token"
eventually prints 1 "$READY_NODES" 'n1 n2'
rejects 2 'curl -fksS https://10.0.0.1:6443/api/v1/namespaces/kube-public/configmaps/cluster-info' 401
on 1 'kubectl get --raw /.well-known/openid-configuration | grep -F https://issuer.test' >/dev/null
openssl x509 -in n1$DATA/pki/apiserver.crt -noout -ext subjectAltName | grep -F kubernetes.default.svc.home.test >/dev/null
run_pod() { eventually on 1 "kubectl run $1 --image=\$IMAGE --overrides='{\"spec\": {\"nodeName\": \"$2\", \"hostNetwork\": $3}}'"; }
run_pod one n1 false
run_pod two n2 false
run_pod host n2 true
pods_talk() { prints 1 'kubectl exec one -- busybox timeout 2 wget -qO- $(kubectl get pod two -o jsonpath={.status.podIP})' two; }
backends() { prints 1 "fairlead net status | awk 'NR == 2 || NR == 3 { print \$4 }'" "$1"; }
eventually pods_talk
eventually backends 'host-gw host-gw'
prints 1 'kubectl exec two -- busybox cat /etc/resolv.conf | grep -v options | sort | cut -d" " -f2' '10.43.0.10 default.svc.home.test'
prints 1 'kubectl get storageclasses -o name' ''
on 2 'fairlead image ls | grep web' >/dev/null
readonly SETTINGS='configmap -n kube-system fairlead-settings'
on 1 "kubectl patch $SETTINGS -p 'data: {disable-servicelb: null}'" >/dev/null
eventually prints 1 "kubectl get $SETTINGS -o jsonpath={.data.disable-servicelb}" true

step "manifests leave controllers' work alone"
cat >n1$DATA/manifests/app.yaml <<END
{apiVersion: v1, kind: ConfigMap, metadata: {name: filled}, data: {key: placeholder}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: app, uid: 0c0ffee0-0000-4000-8000-000000000000, resourceVersion: "7", labels: {version: one}}
spec:
  replicas: 1
  selector: {matchLabels: {app: app}}
  template:
    metadata: {labels: {app: app}}
    spec: {nodeName: n1, containers: [{name: app, image: "$IMAGE", env: [{name: A, value: a}, {name: A, value: b\$(A)}],
      ports: [{name: web, containerPort: 80}, {name: metrics, containerPort: 80}]}]}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: app}
spec: {minReplicas: 3, maxReplicas: 4, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: app}}
END
cat >n1$DATA/manifests/pair.json <<END
{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "first"}}
{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "second", "namespace": "late"}}
END
# The generation counts the changes of the replicas.
readonly APP="kubectl get deployment app -o jsonpath='{.metadata.labels.version} {.spec.replicas} {.metadata.generation}'"
eventually prints 1 "$APP" 'one 3 2'
eventually prints 1 'kubectl exec deployment/app -- busybox env | grep ^A=' A=ba
on 1 'kubectl patch configmap filled --field-manager=operator -p "data: {key: generated}"' >/dev/null
sed -i 's/version: one/version: two/' n1$DATA/manifests/app.yaml
on 1 'kubectl delete configmap first; kubectl create namespace late' >/dev/null
eventually on 1 'kubectl get configmap -n late second'
rejects 1 'kubectl get configmap first' NotFound
eventually prints 1 "$APP" 'two 3 2'
prints 1 "kubectl get deployment app -o jsonpath='{..ports[*].name}'" 'web metrics'
on 1 'kubectl label --overwrite deployment app version=edited' >/dev/null

step 'an outdated cluster.json destroys no key'
save() { on 1 ". $DATA/store.env; fairlead snapshot save $1" &>>commands.log; }
cp n1$DATA/cluster.json .
save early.db
on 1 'kubectl create secret generic precious --from-literal=key=value; fairlead token rotate; fairlead secrets-encrypt rotate-keys' &>>commands.log
save backup.db
stop 1
sha256sum n1$DATA/{cluster.json,server-token,pki/encryption-config.json} >keys.sum
rejects 1 'fairlead server --data-dir new --restore backup.db --restore-keys cluster.json' 'under a newer token'
[ -z "$(find new -type f)" ]
on 1 "$(manual runbooks/restore-cluster.md --restore-keys)" &>>commands.log
sha256sum --quiet --check keys.sum
[ ! -e n1/var/lib/fairlead/server ]
cp cluster.json n1$DATA
rejects 1 'fairlead server --restore early.db' 'may be the last copy'
on 1 'sed -i /flannel-backend/d /etc/fairlead/config.yaml'
start_server
sha256sum --quiet --check keys.sum
prints 1 'kubectl get secret precious -o jsonpath={.data.key} | base64 -d' value

step 'that start has applied the manifests, and changed the backend of both nodes'
eventually on 1 'kubectl get configmap first'
eventually prints 1 "$APP" 'two 3 2'
prints 1 'kubectl get configmap filled -o jsonpath={.data.key}' generated
eventually backends 'vxlan vxlan'
eventually pods_talk
on 1 "kubectl patch $SETTINGS -p 'data: {network-backend: wrong}'" >/dev/null
logs 2 'the node keeps its settings'
on 1 "kubectl patch $SETTINGS -p 'data: {network-backend: null}'" >/dev/null
stop 2
start_node 2 'fairlead agent --config agent.yaml --flannel-backend host-gw'
eventually on 1 '! fairlead net status >status.out && grep "it uses host-gw and n1 uses vxlan" status.out'

step 'stop-pods and uninstall find the directories, and leave the files of others'
# A pod that mounts for others, as a CSI plugin does, stops after a slower ordinary one.
noting_pod() {
    on 1 "kubectl create -f -; kubectl wait pod/$1 --for=condition=Ready --timeout=2m" >/dev/null <<END
apiVersion: v1
kind: Pod
metadata: {name: $1}
spec:
  nodeName: n2
  volumes: [{name: notes, hostPath: {path: /var/backups}}]
  containers:
  - name: main
    image: $IMAGE
    securityContext: {privileged: true}
    volumeMounts: [{name: notes, mountPath: /notes, mountPropagation: $2}]
    lifecycle: {preStop: {exec: {command: [busybox, sh, -c, 'busybox sleep $3; echo $1 >>/notes/stopped']}}}
END
}
noting_pod plugin Bidirectional 0
noting_pod user None 2
prints 1 'curl -fsS http://10.0.0.2' n2
for machine in 2 1; do stop $machine; done
prints 2 'fairlead stop-pods' 'Stopped 4 pods of /var/lib/data.'
prints 2 'cat /var/backups/stopped' 'user plugin'
rejects 1 'curl -fsS http://10.0.0.2' 'curl: (7)'
on 2 'mkdir /var/log/pods/of_another_kubelet; fairlead uninstall --yes' >>commands.log
prints 2 'find /var/lib /var/log -mindepth 1' '/var/lib/fairlead /var/log/pods /var/log/pods/of_another_kubelet'
rejects 1 'fairlead uninstall --yes' '/var/lib/kubelet also holds photos'
on 1 "mv /var/lib/disk/photos $DATA/backups; fairlead uninstall --yes" >>commands.log
prints 1 "find /var/lib/disk $DATA -mindepth 1 -printf '%P\n' | sort" 'backups backups/photos manifests manifests/app.yaml manifests/pair.json'
prints 1 'ls /etc/fairlead' config.yaml
