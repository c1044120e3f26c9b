# The control for features.sh: ../node/features.sh on upstream's kubelet. Needs containerd 2.1 and runc 1.2, or later, on PATH.
. "$TESTS/../node/machines.sh"
pki=$PWD/n1/var/lib/fairlead/server/pki
openssl req -x509 -CA "$pki/node-ca.crt" -CAkey "$pki/node-ca.key" -newkey rsa:2048 -nodes -subj /CN=n2 -keyout kubelet.key -out kubelet.crt \
    -addext subjectAltName=IP:10.0.0.2 -addext basicConstraints=CA:false 2>/dev/null
mkdir cni
echo '{"cniVersion": "0.4.0", "name": "pods", "plugins": [
    {"type": "bridge", "isDefaultGateway": true, "ipam": {"type": "host-local", "subnet": "10.99.0.0/24"}},
    {"type": "portmap", "capabilities": {"portMappings": true}}]}' >cni/pods.conflist
cat >containerd.toml <<END
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "$FEATURES_IMAGE"
  restrict_oom_score_adj = true
  disable_apparmor = true
  cni = {conf_dir = "$PWD/cni", bin_dir = "/usr/lib/cni"}
END
cat >kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {anonymous: {enabled: true}}
authorization: {mode: AlwaysAllow}
cgroupRoot: /$CGROUP-n2
enforceNodeAllocatable: []
evictionHard: {memory.available: 1Mi}
failSwapOn: false
featureGates: {ImageVolume: true}
imageGCHighThresholdPercent: 100
protectKernelDefaults: true
shutdownGracePeriod: 60s
shutdownGracePeriodCriticalPods: 20s
syncFrequency: 10s
tlsCertFile: kubelet.crt
tlsPrivateKeyFile: kubelet.key
volumePluginDir: /var/lib/volume-plugins
volumeStatsAggPeriod: 10s
END
on 2 'containerd --config containerd.toml &>containerd.log &'
eventually on 2 'ctr --namespace k8s.io image import --local features.tar'
# Only the kubelet gets the covered tunables: under a /proc with mounts in it, runc cannot start a pod in a user namespace.
cat >kubelet.sh <<'END'
mount --make-private /proc
. "$TESTS/../upstream/tunables.sh"
exec kubelet --config kubelet.yaml --kubeconfig "$KUBECONFIG" --node-ip "$IP"
END
start_kubelet() { start 2 'exec unshare --mount --propagation unchanged bash -e kubelet.sh'; }
restart_kubelet() { stop 2; start_kubelet; }
start_kubelet
check_node restart_kubelet
