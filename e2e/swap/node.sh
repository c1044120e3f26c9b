#!/usr/bin/env bash
# The real node, n1: an image, containerd unless the runtime is embedded, and a node agent that joins by a token.
#
#     node.sh DIRECTORY containerd|embedded AGENT...
#
# The agent's process ID is in /run/agent.pid. If it dies while /run/agent.hold exists, it is started again once that file is gone.
set -euo pipefail
readonly directory=$1 runtime=$2 image=fairlead.local/busybox:1 socket=/run/containerd/containerd.sock
shift 2
cd "$directory"
mkdir -p image/blobs/sha256 rootfs/{bin,etc,tmp} cni kubelet pod-logs /run/static-pods /run/host

# Stores standard input as a blob and prints its descriptor without the closing brace.
blob() {
    local digest
    cat >blob
    digest=$(sha256sum <blob | cut -d' ' -f1)
    printf '{"mediaType":"%s","digest":"sha256:%s","size":%s' "$1" "$digest" "$(stat -c %s blob)"
    mv blob "image/blobs/sha256/$digest"
}

# Debian's static busybox as an OCI archive.
build_image() {
    local layer config manifest architecture type=application/vnd.oci.image
    architecture=$(uname -m | sed 's/x86_64/amd64/; s/aarch64/arm64/')
    cp "$(command -v busybox)" rootfs/bin/busybox
    (cd rootfs/bin && busybox --list | grep -vx busybox | while read -r applet; do busybox ln -s busybox "$applet"; done)
    printf 'root:x:0:0::/:/bin/sh\nweb:x:33:34::/tmp:/bin/sh\n' >rootfs/etc/passwd
    printf 'root:x:0:\nweb:x:34:\nextra:x:50:web\n' >rootfs/etc/group
    chmod 1777 rootfs/tmp
    layer=$(tar -C rootfs -c . | blob $type.layer.v1.tar)
    config=$(printf '{"architecture":"%s","os":"linux","config":{"Env":["PATH=/bin","FROM_IMAGE=yes"],"Cmd":["sleep","999999"]},"rootfs":{"type":"layers","diff_ids":["%s"]}}' \
        "$architecture" "$(grep -o 'sha256:[0-9a-f]*' <<<"$layer")" | blob $type.config.v1+json)
    manifest=$(printf '{"schemaVersion":2,"config":%s},"layers":[%s}]}' "$config" "$layer" | blob $type.manifest.v1+json)
    printf '{"schemaVersion":2,"manifests":[%s,"annotations":{"io.containerd.image.name":"%s"}}]}' "$manifest" "$image" >image/index.json
    printf '{"imageLayoutVersion":"1.0.0"}' >image/oci-layout
    tar -C image -cf image.tar oci-layout index.json blobs
}

start_containerd() {
    cat >containerd.toml <<END
version = 2
root = "$directory/containerd"
state = "/run/containerd"
[grpc]
  address = "$socket"
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "$image"
  # Lowering the score needs CAP_SYS_RESOURCE, which a test machine may lack.
  restrict_oom_score_adj = true
  disable_apparmor = true
  stream_server_address = "127.0.0.1"
  [plugins."io.containerd.grpc.v1.cri".cni]
    conf_dir = "$directory/cni"
    bin_dir = "/usr/lib/cni"
END
    echo '{"cniVersion": "0.4.0", "name": "pods", "plugins": [{"type": "bridge", "bridge": "cni0", "isDefaultGateway": true,
        "ipam": {"type": "host-local", "subnet": "10.244.255.0/24"}}]}' >cni/pods.conflist
    containerd --config containerd.toml >containerd.log 2>&1 &
    until ctr --address $socket version >/dev/null 2>&1; do sleep 0.2; done
    ctr --address $socket --namespace k8s.io image import image.tar
}

build_image
if [ "$runtime" = containerd ]; then
    start_containerd
    set -- "$@" --container-runtime-endpoint "unix://$socket"
else
    set -- "$@" --runtime embedded --image-archive "$directory/image.tar"
fi
while true; do
    "$@" --kubeconfig "$directory/node.conf" --root-dir "$directory/kubelet" --cert-dir "$directory/kubelet/pki" \
        --node-ip 192.0.2.1 --node-labels pool=real &
    echo $! >/run/agent.pid
    wait $! || echo "the agent has exited with status $?"
    [ -e /run/agent.hold ] || exit 1
    while [ -e /run/agent.hold ]; do sleep 0.2; done
done
