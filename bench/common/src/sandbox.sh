# Runs the programs of one sample in the current directory. When standard input closes, it stops them and removes the directory.
#
#     bash sandbox.sh plain|isolated
#
# The first line of output is the process ID of the supervisor. Then each line of input, "NAME SIGNAL", starts the NUL-separated
# command line in NAME.args, and is answered with its process ID. SIGNAL stops that program at the end.
#
# `isolated` adds namespaces, and a cgroup in each hierarchy with the name of the directory.
set -u
readonly cgroup=${PWD##*/}

supervise() {
    local name signal words pids=() signals=() index attempt
    while read -r name signal; do
        mapfile -d '' -t words <"$name.args"
        TMPDIR=$PWD "${words[@]}" </dev/null >"$name.log" 2>&1 &
        pids+=($!) signals+=("$signal")
        echo $!
    done
    for ((index = ${#pids[@]} - 1; index >= 0; index--)); do
        is_running "${pids[index]}" && kill -"${signals[index]}" "${pids[index]}"
        for ((attempt = 0; attempt < 750; attempt++)); do
            is_running "${pids[index]}" || break
            sleep 0.02
        done
        is_running "${pids[index]}" && kill -KILL "${pids[index]}"
    done
}

# The ID of a job that has exited may belong to another process.
is_running() { [[ $'\n'$(jobs -pr)$'\n' == *$'\n'$1$'\n'* ]]; }

prepare_namespaces() {
    local place tunable cover hierarchy
    mount -t proc proc /proc
    echo bench >/proc/sys/kernel/hostname
    ip link set lo up
    ip address add 192.0.2.1/32 dev lo
    mount -t tmpfs -o mode=755 tmpfs /run
    # The kubelet and containerd write to directories that no flag names.
    for place in /var/lib /var/log /opt; do
        [ -d $place ] || continue
        mkdir -p /run/layers$place/{upper,work}
        mount -t overlay -o lowerdir=$place,upperdir=/run/layers$place/upper,workdir=/run/layers$place/work overlay $place
    done
    # The kubelet insists on these values, which belong to the whole machine. It sees files that have them.
    for tunable in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
        kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
        cover=$(mktemp -p /run)
        echo "${tunable#*=}" >"$cover"
        mount --bind "$cover" "/proc/sys/${tunable%=*}"
    done
    mount --make-rshared /
    if [ -e /sys/fs/cgroup/cgroup.controllers ]; then
        mkdir "/sys/fs/cgroup/$cgroup"
    else
        for hierarchy in /sys/fs/cgroup/*/; do mkdir -p "$hierarchy$cgroup"; done
    fi
}

# A cgroup stays busy for a moment after its last process.
remove_cgroups() {
    local attempt trees
    for ((attempt = 0; attempt < 100; attempt++)); do
        mapfile -t trees < <(find /sys/fs/cgroup -maxdepth 2 -type d -name "$cgroup")
        [ ${#trees[@]} = 0 ] && return
        find "${trees[@]}" -depth -type d -exec rmdir {} + || sleep 0.1
    done
    return 1
}

# Writing an answer fails if the benchmark was killed, and the cleanup must still run. Unlike an ignored signal, a handler is not inherited.
trap : PIPE
status=0
case $1 in
plain)
    echo $$
    supervise
    ;;
isolated)
    unshare --net --uts --ipc --mount --pid --fork --kill-child --propagation private bash "$0" init
    remove_cgroups || status=1
    ;;
init)
    [ $$ = 1 ] || exit 1
    # /proc is still the machine's, so this is the ID that the benchmark sees.
    read -r outer _ </proc/self/stat
    set -e
    prepare_namespaces >&2
    set +e
    echo "$outer"
    supervise
    exit
    ;;
esac
rm -rf --one-file-system -- "$PWD" && exit $status
