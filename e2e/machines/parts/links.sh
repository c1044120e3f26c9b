# docs/cluster/networking.md: nodes with a second interface, a local proxy or a strict firewall. Each step runs even if another has failed.
# shellcheck shell=bash disable=SC2154 # machines.sh sets `init`.
first_server --load-balancer-pool=10.0.0.100 --tls-san=10.0.0.2
agent="fairlead agent --token $(on 1 "$(manual cluster/setup.md agent-token)")"
failed=()
# try DESCRIPTION FUNCTION
try() {
    step "$1"
    "$2" &
    wait $! || failed+=("$1")
}

keeps_address() {
    on 1 'kubectl create service loadbalancer held --tcp=80' >/dev/null
    eventually on 1 'ip -oneline address show label lo:fairlead | grep -F 10.0.0.100'
    for number in 1 2 3; do
        ip link add "wifi$number" up master lan type veth peer name "wlan$number" netns "${init[1]}"
        on 1 "ip link set wlan$number up"
        sleep 5
    done
    ! grep -a 'no longer announcing' n1.log
}
try "the holder of a load balancer's address keeps it when it gets another interface on the link" keeps_address
for number in 1 2 3; do ip link delete "wifi$number"; done

registers_private_address() {
    on 2 'ip link add wan up type veth peer name modem; ip link set modem up
        ip address add 198.18.0.2/24 dev wan; ip route replace default via 198.18.0.1'
    on 2 'exec busybox nc -ll -p 16443 -e busybox nc 10.0.0.1 6443' &
    start_node 2 "$agent --server https://10.0.0.2:16443"
    eventually on 1 'kubectl get node n2'
    prints 1 "kubectl get node n2 -o jsonpath='{..addresses[0].address}'" 10.0.0.2
}
try 'an agent whose server is a proxy on its own machine registers the address that leads to the servers' registers_private_address

resets_reader() {
    start_node 3 "$agent --server https://10.0.0.1:6443"
    logs 3 'the agent is ready'
    on 1 "kubectl run far --image=$IMAGE --overrides='{\"spec\": {\"nodeName\": \"n3\"}}' --command -- busybox nc -ll -p 81 -e busybox cat
        kubectl expose pod far --cluster-ip=10.43.0.81 --port=81
        nft 'add table ip firewall; add chain ip firewall in { type filter hook input priority 0; }
            add rule ip firewall in ct state invalid drop'" >/dev/null
    eventually on 1 'busybox nc -w 2 10.43.0.81 81 </dev/null'
    on 1 "python3 -uc 'import socket; it = socket.create_connection((\"10.43.0.81\", 81)); print(\"open\"); it.recv(1)'" &>reader.out &
    eventually grep -q ^open reader.out
    power_off 3
    eventually grep -q ConnectionResetError reader.out
}
try 'a reader on a node that drops invalid packets is reset when its endpoint dies' resets_reader

[ ${#failed[@]} = 0 ] || fail "$(printf '%s; ' "${failed[@]}")"
