# docs/cluster/provisioning.md#cluster-wide-settings: servers with different pools assign from one.
# shellcheck shell=bash disable=SC2016,SC2034
# assigns NAME ADDRESS
assigns() {
    on 1 "kubectl create service loadbalancer $1 --tcp=80" >/dev/null
    eventually prints 1 "kubectl get service $1 -o jsonpath='{..ingress[0].ip}'" "$2"
}
# uses POOL: the cloud controller manager of n1 runs with it.
uses() { on 1 "grep -qaF -e --load-balancer-pool=$1 /proc/$(component 1 cloud-controller-manager)/cmdline"; }

step 'a pool is used, and a server with one that cannot be read does not start'
first_server --load-balancer-pool=10.0.1.1-10.0.1.2
assigns first 10.0.1.1
rejects 3 'fairlead server --load-balancer-pool=10.0.1' load-balancer-pool

step 'the pool of the server that starts last holds for the leader too, and Services keep their addresses'
TOKEN=$(cat n1/var/lib/fairlead/server/server-token)
start_node 2 "$(manual cluster/setup.md 'fairlead server --server')" --disable-agent --load-balancer-pool=10.0.2.1
logs 2 'the server is ready'
eventually uses 10.0.2.1
assigns second 10.0.2.1
prints 1 "kubectl get service first -o jsonpath='{..ingress[0].ip}'" 10.0.1.1

step "the first server's pool returns when the other drops its own"
stop 2
start_node 2 'fairlead server --disable-agent'
eventually uses 10.0.1.1-10.0.1.2
assigns third 10.0.1.2
