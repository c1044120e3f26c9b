#!/usr/bin/env bash
# Process 1 of a cluster's namespaces: prepares them, runs a command, and reaps orphans until that exits.
#
#     unshare --net --uts --mount --pid --fork --mount-proc --kill-child --propagation private bash isolate.sh CGROUP COMMAND...
set -euo pipefail
[ $$ = 1 ] || { echo 'isolate.sh must run in new namespaces' >&2; exit 1; }
readonly cgroup=$1
shift

# No proxy can be reached from this network.
unset {http,https,all}_proxy {HTTP,HTTPS,ALL}_PROXY
hostname n1
ip link set lo up
ip address add 192.0.2.1/32 dev lo

mount -t tmpfs -o mode=755 tmpfs /run
# The kubelet and containerd write to directories that no flag names.
for place in /var/lib /var/log /opt; do
    mkdir -p "/run/layers$place"/{upper,work}
    mount -t overlay -o "lowerdir=$place,upperdir=/run/layers$place/upper,workdir=/run/layers$place/work" overlay "$place"
done
. ../e2e/upstream/tunables.sh
# Shared among our own mounts only: the link to the machine's is already cut.
mount --make-rshared /

if [ -e /sys/fs/cgroup/cgroup.controllers ]; then
    mkdir "/sys/fs/cgroup/$cgroup"
else
    for hierarchy in /sys/fs/cgroup/*/; do mkdir -p "$hierarchy$cgroup"; done
fi
"$@" &
wait $!
