#!/usr/bin/env bash
# A node in namespaces of its own: containerd with an image that is made here, and upstream's kubelet, which joins by a token.
#
#     unshare --mount --pid --fork --mount-proc --kill-child --propagation private node.sh FOLDER PROGRAMS
#
# FOLDER has bootstrap.conf, a kubeconfig with the token, and kubelet.yaml. All that runs here ends with this process, and its
# mounts with it. Pods share the host's network. Containers are below the cgroup that kubelet.yaml names, which the caller removes.
set -euo pipefail
readonly folder=$1 programs=$2 image=fairlead.local/busybox:1

mount -t tmpfs -o mode=755 tmpfs /run
# Some of it writes into folders that no flag names: what comes there goes with us.
for place in /var/lib /var/log /opt; do
    mkdir -p "/run/layers$place"/{upper,work}
    mount -t overlay -o "lowerdir=$place,upperdir=/run/layers$place/upper,workdir=/run/layers$place/work" overlay "$place"
done
. "$(dirname "$0")/tunables.sh"
mkdir -p "$folder"/{image/blobs/sha256,rootfs/bin,rootfs/tmp,cni,kubelet,logs}

# Writes standard input as a blob; prints its descriptor.
blob() {
    local digest
    cat >"$folder/blob"
    digest=$(sha256sum <"$folder/blob" | cut -d' ' -f1)
    mv "$folder/blob" "$folder/image/blobs/sha256/$digest"
    printf '{"mediaType":"%s","digest":"sha256:%s","size":%s' "$1" "$digest" "$(stat -c %s "$folder/image/blobs/sha256/$digest")"
}

# Debian's static busybox as an OCI layout.
make_image() {
    local layer config manifest type=application/vnd.oci.image
    cp "$(command -v busybox)" "$folder/rootfs/bin/busybox"
    layer=$(tar -C "$folder/rootfs" -c . | blob $type.layer.v1.tar)
    config=$(printf '{"architecture":"amd64","os":"linux","config":{"Entrypoint":["/bin/busybox","sleep","999999999"]},"rootfs":{"type":"layers","diff_ids":["%s"]}}' \
        "$(grep -o 'sha256:[0-9a-f]*' <<<"$layer")" | blob $type.config.v1+json)
    manifest=$(printf '{"schemaVersion":2,"config":%s},"layers":[%s}]}' "$config" "$layer" | blob $type.manifest.v1+json)
    printf '{"schemaVersion":2,"manifests":[%s,"annotations":{"io.containerd.image.name":"%s"}}]}' "$manifest" "$image" >"$folder/image/index.json"
    printf '{"imageLayoutVersion":"1.0.0"}' >"$folder/image/oci-layout"
    tar -C "$folder/image" -cf "$folder/image.tar" .
}

cat >"$folder/containerd.toml" <<END
version = 2
root = "$folder/containerd"
state = "/run/containerd"
[grpc]
  address = "/run/containerd/containerd.sock"
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "$image"
  # Not everybody may lower it.
  restrict_oom_score_adj = true
  disable_apparmor = true
  stream_server_address = "127.0.0.1"
  [plugins."io.containerd.grpc.v1.cri".cni]
    conf_dir = "$folder/cni"
    bin_dir = "/usr/lib/cni"
END
# A node without any network for pods is never ready.
echo '{"cniVersion":"0.4.0","name":"none","plugins":[{"type":"loopback"}]}' >"$folder/cni/none.conflist"

for hierarchy in /sys/fs/cgroup/*/; do
    mkdir -p "$hierarchy/$(sed -n 's/^cgroupRoot: //p' "$folder/kubelet.yaml")"
done
make_image
containerd --config "$folder/containerd.toml" >"$folder/containerd.log" 2>&1 &
until ctr --address /run/containerd/containerd.sock version >/dev/null 2>&1; do sleep 0.1; done
ctr --address /run/containerd/containerd.sock --namespace k8s.io image import "$folder/image.tar" >&2

"$programs/kubelet" --config "$folder/kubelet.yaml" --bootstrap-kubeconfig "$folder/bootstrap.conf" --kubeconfig "$folder/node.conf" \
    --cert-dir "$folder/kubelet/pki" --root-dir "$folder/kubelet" --hostname-override n1
