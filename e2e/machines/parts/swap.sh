# docs/cluster/components.md: upstream's programs take the place of ours, one after the other.
. "$TESTS/application.sh"
prepare_machines
start_control_plane
for machine in 4 5; do run_nodeagent $machine; done
deploy_application ours n4
check_application ours ours

for pair in apiserver:kube-apiserver scheduler:kube-scheduler controllers:kube-controller-manager; do
    name=${pair%:*} program=${pair#*:}
    step "$program"
    stop_component 4 "$name"
    run_component 4 "$name" "$program"
    [ "$name" != controllers ] || run_component 4 provisioner local-volume-provisioner
    eventually on 4 'kubectl get --raw /readyz'
    deploy_application "$program" n5
    check_application "$program" ours
done
# Any other controller of ours would work against upstream's, and hide whether those work.
prints 4 "grep -c 'starting a controller' n4-provisioner.log" 1

step 'kubelet and kube-proxy'
on 4 'kubectl delete deployment kube-{scheduler,controller-manager,apiserver}; kubectl drain n5; kubectl uncordon n5' &>drain.log
stop_component 5 nodeagent
on 5 'fairlead reset' >reset.log
mkdir cni
echo '{"cniVersion": "0.4.0", "name": "pods", "plugins": [
    {"type": "bridge", "isDefaultGateway": true, "ipam": {"type": "host-local", "subnet": "10.99.0.0/24"}}]}' >cni/pods.conflist
pack_image image localhost:1/pause:1 '{"Cmd":["/bin/busybox","sleep","999999"]}' pause.tar
cat >containerd.toml <<END
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "localhost:1/pause:1"
  restrict_oom_score_adj = true
  disable_apparmor = true
  cni = {conf_dir = "$PWD/cni", bin_dir = "/usr/lib/cni"}
END
on 5 'containerd --config containerd.toml &>containerd.log &'
for archive in web pause; do eventually on 5 "ctr --namespace k8s.io image import $archive.tar"; done
echo 'mount --make-private /proc; . "$TESTS/../upstream/tunables.sh"; exec "$@"' >covered.sh
LAUNCHER="unshare --mount --propagation unchanged bash -e $PWD/covered.sh" run_component 5 nodeagent 'kubelet $' \
    --cgroup-root="/$CGROUP-n5" --enforce-node-allocatable= --eviction-hard='memory.available<1Mi' --image-gc-high-threshold=100 \
    --protect-kernel-defaults --volume-plugin-dir=/var/lib/volume-plugins
# The limit of connections belongs to the whole machine.
run_component 5 proxy kube-proxy --conntrack-max-per-core=0 --proxy-mode=nftables
on 4 "kubectl run upstream --image=\$IMAGE --port=80 --expose --overrides='{\"spec\": {\"nodeName\": \"n5\"}}'" >/dev/null
eventually prints 4 'kubectl logs upstream' upstream
eventually prints 4 'kubectl exec upstream -- busybox hostname' upstream
eventually prints 5 "curl -fsS -m 5 http://$(on 4 'kubectl get service upstream -o jsonpath={.spec.clusterIP}')" upstream
prints 4 'curl -sk https://10.0.0.5:10250/pods' Unauthorized
