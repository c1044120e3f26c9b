# What only cgroup v2, swap and AppArmor show.
cluster
step 'CPU weights, swap, AppArmor and OOM kills'
on 1 'fallocate -l 64M swap; chmod 600 swap; mkswap -q swap; swapon swap'
pod burstable n1 'resources: {requests: {cpu: 500m}}, securityContext: {appArmorProfile: {type: RuntimeDefault}}'
pod greedy n1 "resources: {limits: {memory: 24Mi}}, command: [busybox, sh, -c, 'dd if=/dev/zero of=/dev/null bs=64M count=1; sleep 5']" \
    'restartPolicy: Never'
eventually is_ready pod/burstable
eventually prints OOMKilled field pod/greedy '{..terminated.reason}'
prints 0 inside burstable 'cat /sys/fs/cgroup/memory.swap.max'
prints 'fairlead-default (enforce)' inside burstable 'cat /proc/1/attr/current'
weight=$(on 1 "cat /sys/fs/cgroup/kubepods/burstable/pod$(field pod/burstable '{.metadata.uid}')/cpu.weight")
eventually prints "1 $weight" on 1 'cat /sys/fs/cgroup/kubepods/{besteffort,burstable}/cpu.weight'
prints 1000 inside deployment/web 'cat /proc/1/oom_score_adj'
on 1 'server=$(systemctl show -P MainPID fairlead-server)
    for pid in $server $(pgrep -P $server); do (($(cat /proc/$pid/oom_score_adj) <= -997)); done'
kubectl delete pod burstable greedy --timeout=${PATIENCE}s >/dev/null
on 1 'swapoff swap'
