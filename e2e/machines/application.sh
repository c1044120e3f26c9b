# An application with a claim, and the cluster of docs/cluster/components.md. KUBECTL is the machine whose profile has a kubeconfig.
KUBECTL=4

# deploy_application NAME NODE: a Deployment on that node, which serves the content of its claim.
deploy_application() {
    on $KUBECTL 'kubectl apply -f -' >/dev/null <<END
---
{apiVersion: v1, kind: List, items: [
  {apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: $1},
   spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}},
  {apiVersion: v1, kind: Service, metadata: {name: $1}, spec: {selector: {app: $1}, ports: [{port: 80}]}},
  {apiVersion: apps/v1, kind: Deployment, metadata: {name: $1}, spec: {selector: {matchLabels: {app: $1}}, template: {
    metadata: {labels: {app: $1}},
    spec: {hostname: $1, nodeSelector: {kubernetes.io/hostname: $2},
      volumes: [{name: data, persistentVolumeClaim: {claimName: $1}}],
      containers: [{name: main, image: "$IMAGE", volumeMounts: [{name: data, mountPath: /www}]}]}}}}]}
END
}

# check_application NAME CLIENT: the pod of CLIENT reaches it by its Service's name, and `logs` and `exec` work.
check_application() {
    eventually prints $KUBECTL "kubectl exec deployment/$2 -- busybox timeout 5 wget -qO- http://$1" "$1"
    eventually prints $KUBECTL "kubectl logs deployment/$1" "$1"
    prints $KUBECTL "kubectl get pvc $1 -o jsonpath='{.status.phase} {.spec.storageClassName}'" 'Bound local'
}

# run_component MACHINE NAME TEXT [FLAG...]: starts the manual's line that has the text, with its log in nN-NAME.log.
run_component() {
    local machine=$1 name=$2 line
    line=$(manual cluster/components.md "$3" | grep -F -- "$3")
    shift 3
    on "$machine" "echo \$\$ >n$machine-$name.pid; ${line%% && *}; exec ${LAUNCHER:-} ${line#* && } ${*@Q}" >>"n$machine-$name.log" 2>&1 &
    disown
}

stop_component() {
    on "$1" "kill \$(cat n$1-$2.pid)"
    eventually on "$1" "! kill -0 \$(cat n$1-$2.pid)"
}

# run_nodeagent MACHINE [FLAG...]
run_nodeagent() {
    run_component "$1" nodeagent 'fairlead nodeagent' --image-archive="$PWD/web.tar" --cgroup-root="/$CGROUP-n$1" \
        --eviction-hard='memory.available<1Mi' "${@:2}"
}

# start_control_plane [FLAG...]: writes the files and starts n4's part. The flags are for the controllers.
start_control_plane() {
    on 4 "$(manual cluster/components.md 'fairlead components')" >components.log
    run_component 4 apiserver 'fairlead apiserver'
    run_component 4 controllers 'fairlead controllers' "$@"
    run_component 4 scheduler 'fairlead scheduler'
    eventually on 4 "$(manual cluster/components.md rights.yaml)"
    profile[4]=$(manual cluster/components.md rights.yaml | grep ^export)
}

# The members, a client certificate for Kubernetes, the image, and machines 4 and 5.
prepare_machines() {
    configure_members
    start_members
    on 1 "$(manual cluster/external-store.md 'certs client')" >/dev/null
    build_image
    for machine in 4 5; do boot $machine; done
}
