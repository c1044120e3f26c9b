# Process 1 of the namespaces that run.sh creates: pushes the images, starts a cluster on n1 and n2, and runs main.py.
. "$TESTS/machines.sh"
readonly REGISTRY=127.0.0.1:5000
# One case waits for two compactions.
readonly COMPACTION=--etcd-compaction-interval=2m

push_image() {
    pack_image box "$1" "{\"Env\":[\"PATH=/bin:/usr/bin\"],$2}" pushed.tar
    on 1 "skopeo --insecure-policy copy --quiet --dest-tls-verify=false docker-archive:pushed.tar docker://$REGISTRY/$1"
}

# `box` is busybox. `tools` adds agent.py, dig, getent, a set-user-ID id, and etcd as a gRPC server.
push_images() {
    local files=box/files programs=(/usr/bin/{python3,dig,getent,id} "$(command -v etcd)")
    mkdir -p $files/{bin,etc,tmp,www,usr/bin}
    chmod 1777 $files/tmp
    cp "$(command -v busybox)" $files/bin
    for applet in sh cat echo false true sleep test; do ln -s busybox $files/bin/$applet; done
    printf '#!/bin/sh\ntrap "exit 0" TERM\nsleep 86400 &\nwait\n' >$files/bin/pause
    chmod +x $files/bin/pause
    echo 'from the image' >$files/etc/release
    push_image box:1 '"Cmd":["pause"]'
    push_image box:2 '"Cmd":["pause","2"]'
    push_image entrypoint:1 '"Entrypoint":["echo","entrypoint"],"Cmd":["cmd"]'
    { ldd "${programs[@]}" | grep -oP '/\S+(?= \()' || true; "$SUITE/agent.py" files; } | sort -u | cut -c2- | tar -C / -chT - | tar -xC $files
    # The image has no ld.so.cache, which is how a machine finds the libraries of a compiler outside /usr.
    for library in $(ldd "${programs[@]}" | grep -oP '=> \K/(?!lib|usr/lib)\S+' | sort -u); do ln -s "$library" $files/usr/lib; done
    cp -L "${programs[@]}" $files/usr/bin
    cp "$SUITE/agent.py" $files/bin/agent
    chmod u+s $files/usr/bin/id
    echo 'hosts: files dns' >$files/etc/nsswitch.conf
    push_image tools:1 '"Cmd":["pause"]'
}

start_ours() {
    build_image
    start_node 1 "$(manual cluster/setup.md 'fairlead server')" --apiserver-arg=$COMPACTION
    logs 1 'the server is ready'
    profile[1]=$(manual cluster/setup.md KUBECONFIG= | grep ^export)
    TOKEN=$(on 1 "$(manual cluster/setup.md agent-token)")
    start_node 2 "$(manual cluster/setup.md 'fairlead agent')"
}

# upstream MACHINE COMPONENT PROGRAM [FLAG...]
upstream() { on "$1" "cd cluster/n$1/$2; $3 \$(cat upstream-flags) ${*:4} &>$PWD/n$1-$2.log &"; }

start_kubelet() {
    local other=$((3 - $1))
    mkdir -p "n$1/cni"
    cat >"n$1/cni/pods.conflist" <<END
{"cniVersion": "0.4.0", "name": "pods", "plugins": [
    {"type": "ptp", "ipam": {"type": "host-local", "subnet": "10.42.$1.0/24", "routes": [{"dst": "0.0.0.0/0"}]}},
    {"type": "portmap", "capabilities": {"portMappings": true}}]}
END
    cat >"n$1/containerd.toml" <<END
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "$REGISTRY/box:1"
  restrict_oom_score_adj = true
  disable_apparmor = true
  cni = {conf_dir = "$PWD/n$1/cni", bin_dir = "/usr/lib/cni"}
END
    on "$1" "ip route add 10.42.$other.0/24 via 10.0.0.$other; containerd --config n$1/containerd.toml &>n$1-containerd.log &"
    eventually on "$1" 'ctr version'
    upstream "$1" nodeagent "unshare --mount --propagation unchanged bash -e $PWD/covered.sh kubelet" --cgroup-root="/$CGROUP-n$1" \
        --enforce-node-allocatable= "'--eviction-hard=memory.available<1Mi'" --image-gc-high-threshold=100 --registry-qps=0 \
        --protect-kernel-defaults --volume-plugin-dir=/var/lib/volume-plugins --housekeeping-interval=60s
    # The limit of connections belongs to the whole machine.
    upstream "$1" proxy kube-proxy --conntrack-max-per-core=0 --proxy-mode=nftables
}

start_mixed() { APISERVER='fairlead apiserver' start_upstream; }

start_upstream() {
    start 1 'fairlead store --data-dir=/var/lib/store'
    logs 1 'ready to serve client requests'
    on 1 'fairlead components cluster --control-plane n1=10.0.0.1 --nodes n1=10.0.0.1,n2=10.0.0.2 --datastore-endpoint http://127.0.0.1:2379' >components.log
    upstream 1 apiserver "${APISERVER:-kube-apiserver}" $COMPACTION --feature-gates=MutatingAdmissionPolicy=true --runtime-config=admissionregistration.k8s.io/v1beta1=true
    profile[1]="export KUBECONFIG=$PWD/cluster/admin.kubeconfig"
    eventually on 1 'kubectl get --raw /readyz && kubectl apply -f cluster/rights.yaml'
    upstream 1 controllers kube-controller-manager --leader-elect=false --flex-volume-plugin-dir=/var/lib/volume-plugins
    upstream 1 scheduler kube-scheduler --leader-elect=false
    echo 'mount --make-private /proc; . "$TESTS/../upstream/tunables.sh"; exec "$@"' >covered.sh
    for machine in 1 2; do start_kubelet $machine; done
}

echo "{version: 0.1, storage: {filesystem: {rootdirectory: $PWD/registry}}, http: {addr: '$REGISTRY'}}" >registry.yaml
for machine in 1 2; do
    boot $machine
    on $machine "docker-registry serve registry.yaml &>registry$machine.out &"
    eventually on $machine "curl -fsS http://$REGISTRY/v2/"
done
push_images
"start_$1"
eventually prints 1 "$READY_NODES" 'n1 n2'
eventually prints 1 "kubectl get nodes -o jsonpath='{..taints}'" ''
# Debian has no CoreDNS, and image volumes need containerd 2.1.
[ "$1" = ours ] || set -- "$@" --without=dns --without=image-volumes --without=our-cluster
[ "$1" != upstream ] || set -- "$@" --without=our-apiserver
shift
on 1 "/usr/bin/python3 -B $SUITE/main.py ${*@Q}" || exit 1
