# docs/cluster/setup.md and networking.md: pods on both nodes, connected by the kernel's IPIP.
cluster
step 'IPIP, node ports, logs and metrics'
[[ $(field pods '{..nodeName}' | xargs -n1 | sort -u | xargs) == 'n1 n2' ]]
for machine in 1 2; do
    on $machine 'ip -d link show fairlead-ipip | grep " ipip .*remote"
        (($(cat /sys/class/net/fairlead-ipip/statistics/rx_packets) > 0))' >/dev/null
    eventually curl -fsS -m 10 "http://10.0.0.$machine:$(field service/web '{..nodePort}')"
    eventually kubectl top node n$machine
done
for name in $(field pods '{.items[*].metadata.name}'); do prints "$name" kubectl logs "$name"; done
eventually on 1 'KUBECONFIG=/var/lib/fairlead/server/admin.kubeconfig fairlead net status'
