# The kubelet sets these kernel tunables, which belong to the whole machine. Covers each with a file that already has the value
# that it wants. To be sourced in a private mount namespace with its own /proc and /run.
for tunable in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
    kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
    cover=$(mktemp -p /run)
    echo "${tunable#*=}" >"$cover"
    mount --bind "$cover" "/proc/sys/${tunable%=*}"
done
