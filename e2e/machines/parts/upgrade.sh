# docs/upgrading.md: a server and two agents of the last release, with running pods, are upgraded one at a time.
[ -x "$RELEASE_BIN" ] || fail 'RELEASE_BIN names no program'
readonly NEW_PATH=$PATH IDENTITIES="kubectl get nodes,pods,pvc -o jsonpath='{..metadata.uid} {..containerID} {..podIP} {..restartCount}'"
mkdir release
ln -s "$RELEASE_BIN" release/fairlead
PATH=$PWD/release:$PATH

step 'a cluster of the release, with a Service and a claim'
first_server
add_agents
deploy
on 1 'kubectl expose deployment web --port=80; kubectl apply -f -; kubectl wait pod/db --for=condition=Ready --timeout=2m' >/dev/null <<END
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: db}
spec:
  nodeSelector: {kubernetes.io/hostname: n1}
  volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
  containers: [{name: db, image: $IMAGE, volumeMounts: [{name: data, mountPath: /data}]}]
END
eventually on 1 'kubectl exec db -- busybox sh -c "echo precious >/data/value"'
on 1 'cp $KUBECONFIG old.kubeconfig'
profile[1]="export KUBECONFIG=$PWD/old.kubeconfig"
before=$(on 1 "$IDENTITIES" | xargs)

PATH=$NEW_PATH
roles=([1]=server agent agent)
for machine in 1 2 3; do
    step "n$machine is upgraded"
    stop $machine
    start_node $machine "fairlead ${roles[machine]}"
    logs $machine "the ${roles[machine]} is ready"
    eventually on 1 "kubectl get node n$machine -o yaml | grep fairlead.io/node-owner"
    eventually pods_are_reached
    eventually prints 1 'kubectl exec db -- busybox timeout 5 wget -qO- http://web | cut -c-4' web-
    eventually prints 1 "$READY_NODES" 'n1 n2 n3'
    prints 1 "$IDENTITIES" "$before"
done
eventually on 1 'fairlead net status'

step "a container restarts under the release's shim"
on 1 'kill -KILL $(grep -lsa "^busybox.httpd" /proc/[0-9]*/cmdline | cut -d/ -f3)'
eventually prints 1 "kubectl get pod db -o jsonpath='{..containerStatuses[0].restartCount}'" 1
eventually prints 1 'kubectl exec db -c db -- busybox cat /data/value' precious

step "the release's pods are stopped, and replaced"
stop 2
prints 2 'fairlead stop-pods' 'Stopped 1 pods of /var/lib/kubelet.'
start_node 2 'fairlead agent'
on 1 'kubectl rollout restart deployment/web; kubectl rollout status deployment/web --timeout=2m' >/dev/null
eventually pods_are_reached
