# A node beside dnsmasq, with a damaged image archive, and with pods that start while their ConfigMap changes.
build_image
boot 1
export KUBECONFIG=$PWD/n1/var/lib/fairlead/server/admin.kubeconfig
start_dnsmasq() { on 1 'dnsmasq --conf-file=/dev/null --no-resolv --address=/lan.test/192.0.2.7 --user=root --pid-file=$PWD/dnsmasq.pid --log-facility=$PWD/dnsmasq.log'; }
both_resolve() {
    prints 1 'for mode in +notcp +tcp; do dig +short $mode @127.0.0.1 lan.test; dig +short $mode @169.254.20.10 n1; done' \
        '192.0.2.7 10.0.0.1 192.0.2.7 10.0.0.1'
}

step 'a cut image archive'
head -c 100000 web.tar >cut.tar
start_dnsmasq
start_node 1 'fairlead server' --image-archive="$PWD/cut.tar"
logs 1 'the server is ready'
eventually prints 1 "$READY_NODES" n1
eventually on 1 "kubectl get events | grep 'ImageImportFailed.*cut.tar'"

step 'dnsmasq, started before and after cluster DNS'
eventually both_resolve
on 1 'kill $(cat dnsmasq.pid); nft delete table inet fairlead-dns'
eventually start_dnsmasq
eventually both_resolve

step 'a subPath of a changing ConfigMap, with an SELinux level and the handler runc'
kubectl create configmap changing --from-literal=key=0 >/dev/null
kubectl create -f - >/dev/null <<<$'apiVersion: node.k8s.io/v1\nkind: RuntimeClass\nmetadata: {name: runc}\nhandler: runc'
printf -- '---\napiVersion: v1\nkind: ConfigMap\nmetadata: {name: changing}\ndata: {key: "%s"}\n' {1..50} >changes.yaml
until [ -e ended ]; do kubectl replace --validate=false -f changes.yaml; done >/dev/null &
changing=$!
for number in {1..24}; do cat <<END; done | kubectl create --validate=false -f - >/dev/null
---
apiVersion: v1
kind: Pod
metadata: {name: p$number}
spec:
  restartPolicy: Never
  runtimeClassName: runc
  securityContext: {seLinuxOptions: {level: s0}}
  volumes: [{name: v, configMap: {name: changing}}]
  containers:
  - name: main
    image: $IMAGE
    command: [busybox, sh, -c, cat /key && nslookup -type=a n1.]
    volumeMounts: [{name: v, mountPath: /key, subPath: key}]
END
eventually prints 1 'kubectl get pods -o name --field-selector=status.phase!=Succeeded,status.phase!=Failed' ''
touch ended
wait $changing
prints 1 "kubectl get pods --no-headers | awk '{ print \$3 }' | sort | uniq -c" '24 Completed'
