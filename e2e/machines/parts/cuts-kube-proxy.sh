# The control for `cuts`: the same cuts with kube-proxy in iptables mode on every node. It prints the connections that are lost.
# shellcheck shell=bash source-path=SCRIPTDIR/..
. "$TESTS/cuts.sh"
# shellcheck disable=SC2034 # cuts.sh reads it.
kube_proxy_mode=iptables
start_cluster 1 2 3
cut_each 1 2
