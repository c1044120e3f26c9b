# The machines of `server-power-loss`. It runs in an isolated sandbox, whose directory holds their disks.
#
#     bash machine.sh run N CGROUP COMMAND...    runs the command on machine nN, at 10.0.0.N
#     bash machine.sh off N                      cuts its power
set -euo pipefail
PATH=$PATH:/usr/sbin
readonly action=$1 number=$2 name=n$2

case $action in
run)
    if [ "$number" = 1 ]; then
        ip link add lan up address 02:00:00:00:00:fe type bridge
        ip address add 10.0.0.254/24 dev lan
    fi
    ip netns add "$name"
    ip link add "port$number" up master lan type veth peer name eth0 address "02:00:00:00:00:0$number" netns "$name"
    if [ -e /sys/fs/cgroup/cgroup.controllers ]; then
        for controller in $(<"/sys/fs/cgroup$3/cgroup.controllers"); do
            echo "+$controller" >"/sys/fs/cgroup$3/cgroup.subtree_control"
        done
        mkdir "/sys/fs/cgroup$3/$name"
    else
        for hierarchy in /sys/fs/cgroup/*/; do mkdir -p "$hierarchy$3/$name"; done
    fi
    nsenter --net="/run/netns/$name" unshare --uts --mount --pid --fork --mount-proc --kill-child \
        env -i PATH="$PATH" bash "$0" boot "$number" "${@:4}" &
    echo $! >"$name.pid"
    # To the sandbox, only an exit of the command is a failure.
    wait $! || [ -e "$name.off" ]
    exec sleep infinity
    ;;
boot)
    [ $$ = 1 ]
    for directory in lib log; do
        mkdir -p "$name/$directory"
        mount --bind "$name/$directory" "/var/$directory"
    done
    mount -t tmpfs -o mode=755 tmpfs /run
    [ ! -d /etc/fairlead ] || mount -t tmpfs tmpfs /etc/fairlead
    mount --make-rshared /
    echo "$name" >/proc/sys/kernel/hostname
    ip link set lo up
    ip address add "10.0.0.$number/24" dev eth0
    ip link set eth0 up
    ip route add default via 10.0.0.254
    # The shell reaps orphans while it waits.
    "${@:3}" &
    wait $!
    exit 1
    ;;
off)
    touch "$name.off"
    # The link goes first, so that no peer sees its connections closed.
    ip link delete "port$number"
    kill -KILL "$(<"$name.pid")"
    echo off
    ;;
esac
