# docs/cluster/networking.md: after a change to WireGuard, pods reach each other, and what they send is not readable between the machines.
cluster
step 'WireGuard'
set_backend() {
    local script="sed -i 's/network-backend=[a-z]*/network-backend=$1/' /etc/fairlead/ROLE.env; timeout $PATIENCE systemctl restart fairlead-ROLE"
    on 1 "${script//ROLE/server}"
    on 2 "${script//ROLE/agent}"
}
public_key() { field "node/$1" '{.metadata.annotations.fairlead\.io/wireguard-public-key}' | grep .; }
# Prints how pods' requests cross n2's link while they reach each other.
traffic() { python3 "$TESTS/sniff.py" port2 < <(pods_are_connected >&2 && echo connected); }
eventually prints 'connected readable' traffic

set_backend wireguard
for machine in 1 2; do eventually public_key n$machine; done
eventually pods_are_connected
prints 'connected wireguard' traffic
eventually on 1 'KUBECONFIG=/var/lib/fairlead/server/admin.kubeconfig fairlead net status'

step 'a new key for a lost interface'
earlier_key=$(public_key n2)
on 2 'ip link delete fairlead-wg'
eventually pods_are_connected
[[ $(public_key n2) != "$earlier_key" ]]
