# The guests and their cluster, for the scripts in parts/. Sourced by process 1 of the test's namespaces.
#
# Guest N is nN at 10.0.0.N. kubectl and curl run outside the guests, at 10.0.0.254, because emulation would make them slow.
[ $$ = 1 ] || { echo 'guests.sh must run in new namespaces' >&2; exit 1; }
# The containers of IMAGE are stopped with SIGKILL, and those of PLAIN_IMAGE with SIGTERM.
readonly PATIENCE=300 PLAIN_IMAGE=localhost:1/plain:1
export IMAGE=localhost:1/web:1 KUBECONFIG=$PWD/admin.kubeconfig
declare -a qemu=()

fail() {
    echo "failed: $*" >&2
    for machine in "${!qemu[@]}"; do on "$machine" 'journalctl --no-pager' >"journal$machine.log" || true; done
    [ ! -e "$KUBECONFIG" ] || kubectl --request-timeout=20s get pods,events -o wide >objects.log || true
    tail -n 25 ./{console,journal,objects}*.log >&2 || true
    exit 1
}
. "$TESTS/../machines/common.sh"

ip link set lo up
ip link add lan up type bridge
ip address add 10.0.0.254/24 dev lan

# on GUEST SCRIPT
on() {
    ssh -F none -i key -o{BatchMode=yes,LogLevel=error,StrictHostKeyChecking=no,UserKnownHostsFile=/dev/null} \
        -o{ConnectTimeout=20,ServerAliveInterval=20} "root@10.0.0.$1" "NAME=n$1 IP=10.0.0.$1 bash --norc -euo pipefail -c ${2@Q}"
}

# Starts a guest unless it runs. qemu exits at a reboot.
power_on() {
    [ -z "${qemu[$1]:-}" ] || return 0
    if [ ! -e "n$1.img" ]; then
        cp --sparse=always disk.img "n$1.img"
        ip tuntap add "port$1" mode tap
        ip link set "port$1" up master lan
    fi
    qemu-system-x86_64 -accel tcg,thread=multi -cpu Nehalem -smp $((3 - $1)) -m 3072 -nodefaults -display none -no-reboot \
        -kernel vmlinuz -initrd initrd.img -append "root=/dev/vda rw console=ttyS0 mitigations=off systemd.hostname=n$1" \
        -drive "file=n$1.img,format=raw,if=virtio" -device virtio-rng-pci -serial "file:console$1.log" \
        -nic "tap,ifname=port$1,script=no,downscript=no,model=virtio-net-pci,mac=02:00:00:00:00:0$1" &
    qemu[$1]=$!
    disown
}
boot() {
    for machine; do power_on "$machine"; done
    for machine; do eventually on "$machine" true; done
}
await_power_off() {
    eventually test ! -e "/proc/${qemu[$1]}"
    unset "qemu[$1]"
}

# prints OUTPUT COMMAND...: succeeds if it prints exactly that, with lines joined by spaces.
prints() {
    local output
    output=$("${@:2}" | xargs) || return
    [ "$output" = "$1" ] || { echo "expected '$1', got '$output'" >&2; return 1; }
}
field() { kubectl get "$1" -o "jsonpath=$2"; }
is_ready() { prints True field "$1" '{.status.conditions[?(@.type=="Ready")].status}'; }
inside() { kubectl exec "$1" -- busybox sh -ec "$2"; }

# pod NAME NODE [CONTAINER_FIELDS] [POD_FIELDS]
pod() {
    kubectl create --validate=false -f - >/dev/null <<END
apiVersion: v1
kind: Pod
metadata: {name: $1}
spec: {nodeSelector: {kubernetes.io/hostname: $2}, containers: [{name: main, image: '$IMAGE', ${3:-}}], ${4:-}}
END
}

# Every pod of the Deployment reaches every other by its address, and the Service by its name.
pods_are_connected() {
    local pods name address
    pods=$(kubectl get pods -l app=web --no-headers -o custom-columns=:metadata.name,:status.podIP,:status.phase | grep Running)
    [ "$(wc -l <<<"$pods")" = 3 ] || return
    local script='busybox timeout 10 wget -qO- http://web'
    while read -r name address _; do script+="; [ \$(busybox timeout 10 wget -qO- http://$address) = $name ]"; done <<<"$pods"
    while read -r name _; do inside "$name" "$script" || return; done <<<"$pods"
}

# Sets up a server on n1 and an agent on n2 by docs/cluster/setup.md, with its Deployment, unless they exist.
cluster() {
    [ ! -e "$KUBECONFIG" ] || return 0
    local flags='FAIRLEAD_ARGS=--image-archive /srv/web.tar --image-archive /srv/plain.tar --nodeagent-arg=--network-backend=ipip'
    step 'a server and an agent under systemd'
    build_image
    sed -i "s/SIGKILL/SIGTERM/; s,$IMAGE,$PLAIN_IMAGE," image/{config,manifest}.json
    tar -C image -cf plain.tar manifest.json config.json layer.tar
    boot 1 2
    for machine in 1 2; do tar -c web.tar plain.tar | on $machine 'tar -xmC /srv'; done
    on 1 "install -m 600 /dev/stdin /etc/fairlead/server.env; timeout $PATIENCE systemctl enable -q --now fairlead-server" <<<"$flags"
    printf '%s\n' "$flags" FAIRLEAD_SERVER=https://10.0.0.1:6443 "FAIRLEAD_TOKEN=$(on 1 "$(manual cluster/setup.md agent-token)")" |
        on 2 "install -m 600 /dev/stdin /etc/fairlead/agent.env; timeout $PATIENCE systemctl enable -q --now fairlead-agent"
    on 1 'cat /var/lib/fairlead/server/admin.kubeconfig' >"$KUBECONFIG"
    for machine in 1 2; do eventually is_ready node/n$machine; done
    eventually prints '' field nodes '{..taints}'
    step 'a Deployment and a Service'
    bash -ec "$(manual cluster/setup.md 'create deployment')" >/dev/null
    kubectl expose deployment web --port=80 --type=NodePort >/dev/null
    eventually pods_are_connected
}
