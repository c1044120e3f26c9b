#!/usr/bin/env bash
# Process 1 of machine number $1, in new namespaces. Its /etc and /var are in nN/ and outlast it.
set -euo pipefail
[ $$ = 1 ] || { echo 'boot.sh must run in new namespaces' >&2; exit 1; }
readonly disk=$PWD/n$1
mkdir -p "$disk"/{etc/fairlead,work,var/{lib,log,backups}}
echo 'nameserver 10.0.0.254' >"$disk/etc/resolv.conf"
mount -t overlay -o "lowerdir=/etc,upperdir=$disk/etc,workdir=$disk/work" overlay /etc
for directory in lib log backups; do mount --bind "$disk/var/$directory" "/var/$directory"; done
mount -t tmpfs -o mode=755 tmpfs /run
# The machines share a kernel, and nodes recognize a reboot by this ID.
cat /proc/sys/kernel/random/uuid >/run/boot-id
mount --bind /run/boot-id /proc/sys/kernel/random/boot_id
# A pod in a user namespace may mount a /proc only if the machine has one with nothing covered.
mount -t proc -o X-mount.mkdir proc /run/proc
mount --make-rshared /
hostname "n$1"
ip link set lo up
touch "$disk/booted"
# The shell reaps orphans while it waits.
sleep infinity &
wait $!
