#!/usr/bin/env bash
# Follows the manual on up to six machines, which are namespaces on a network that leads nowhere. Needs root.
#
#     FAIRLEAD_BIN=PROGRAM run.sh [PART...]         FAIRLEAD_PACKAGE=FILE.deb run.sh [PART...]
#
# The parts are the scripts in parts/; all but `kubelet`, `fixture`, `mixed`, `s3`, `helm`, `saturation` and `cuts-kube-proxy` run by default. FAIRLEAD_KEEP=1 keeps their files and logs.
# The parts `upgrade`, `upgrade-tenants`, `rolling` and `cuts-mixed` start from the previous release, or from the program in RELEASE_BIN.
# `mixed` needs that variable, `policies` runs one node on it if it is set, and `monitoring` installs MONITORING_MANIFEST if that is set.
# The part `logs` ships LOG_LINES lines to the OpenSearch that is installed in OPENSEARCH, or else to a mock.
# The part `helm` installs the chart with the image archive in ETCD_IMAGE.
# The part `outages` runs only the cases in OUTAGES if that is set, and `saturation` lasts SATURATION seconds, or else 600.
# The parts whose names begin with `cuts` cut for each number of seconds in CUTS, or else for 1, 2, 4, 8, 16 and 32.
# Exit status: 0 if all passed, 77 if this machine cannot run them, otherwise 1.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
readonly here namespaces=(--net --uts --mount --pid --fork --mount-proc --kill-child --propagation private)
if [ $# = 0 ]; then
    set -- store agents failures servers changes clock dev logs monitoring features node production rotation account-key archive k3s \
        readme external components released datastore swap chaos listwatch restart federation policies webhook outages tunnel \
        cuts cuts-two addresses links saved-files pool defaults former-servers upgrade upgrade-tenants rolling cuts-mixed
fi
[ -n "${FAIRLEAD_BIN:-}${FAIRLEAD_PACKAGE:-}" ] || { echo 'set FAIRLEAD_BIN or FAIRLEAD_PACKAGE' >&2; exit 1; }
PATH=${FAIRLEAD_KUBERNETES_BIN:+$FAIRLEAD_KUBERNETES_BIN:}$PATH:/usr/sbin

cannot_run() { echo "$1" >&2; exit 77; }
for program in busybox curl etcd etcdctl ip kubectl nft nsenter openssl python3 ss unshare; do
    command -v $program >/dev/null || cannot_run "there is no $program"
done
! ldd "$(command -v busybox)" &>/dev/null || cannot_run 'busybox is not statically linked'
if [[ " $* " == *' monitoring '* ]]; then
    # Where dev/scripts/setup.sh installs a Prometheus with Kubernetes discovery.
    PATH=${XDG_CACHE_HOME:-$HOME/.cache}/fairlead/prometheus/bin:$PATH
    for program in prometheus prometheus-node-exporter; do command -v $program >/dev/null || cannot_run "there is no $program"; done
    grep -qaF discovery/kubernetes "$(command -v prometheus)" || cannot_run "this prometheus lacks Kubernetes discovery, as Debian's does"
fi
[[ ! " $* " =~ \ (listwatch|swap)\  ]] || command -v kubelet >/dev/null || cannot_run "FAIRLEAD_KUBERNETES_BIN lacks Kubernetes' programs"
[[ " $* " != *' cuts-kube-proxy '* ]] || type kube-proxy iptables &>/dev/null || cannot_run 'there is no kube-proxy or no iptables'
[[ ! " $* " =~ \ (logs|swap)\  ]] || command -v containerd >/dev/null || cannot_run 'there is no containerd'
[[ ! " $* " =~ \ (archive|s3)\  ]] || command -v zstd >/dev/null || cannot_run 'there is no zstd'
[[ " $* " != *' defaults '* ]] || type dig dnsmasq jq perl &>/dev/null || cannot_run 'one of dig, dnsmasq, jq and perl is missing'
[[ " $* " != *' node '* ]] || type dig dnsmasq &>/dev/null || cannot_run 'there is no dig or no dnsmasq'
[[ ! " $* " =~ \ (features|kubelet|restart)\  ]] || reason=$(PATH=$PATH:/usr/local/go/bin "$here/../../dev/scripts/setup.sh" check-go 2>&1) ||
    cannot_run "$reason"
weed=${FAIRLEAD_WEED:-${XDG_CACHE_HOME:-$HOME/.cache}/fairlead/seaweedfs/bin/weed}
[[ " $* " != *' s3 '* ]] || [ -x "$weed" ] || cannot_run 'there is no SeaweedFS; run dev/scripts/setup.sh s3'
if [[ " $* " == *' helm '* ]]; then
    PATH=${XDG_CACHE_HOME:-$HOME/.cache}/fairlead/helm/bin:$PATH
    type helm jq &>/dev/null || cannot_run 'there is no helm or no jq; run dev/scripts/setup.sh helm'
    [ -f "${ETCD_IMAGE:-}" ] || { echo 'set ETCD_IMAGE' >&2; exit 1; }
fi
unshare "${namespaces[@]}" true || cannot_run 'the machines need root, with the right to create namespaces'

top=$(mktemp -d -t fairlead-machines-XXXXXX)
readonly top cgroup=${top##*/}
[ "$(stat -f -c %T "$top")" != overlayfs ] || { rmdir "$top"; cannot_run 'TMPDIR is on overlayfs'; }
# Processes, mounts and interfaces end with the namespaces. A cgroup can be removed once its last process is gone.
clean_up() {
    shopt -s nullglob
    for _ in $(seq 300); do
        local left=(/sys/fs/cgroup/{,*/}"$cgroup"-*/)
        [ ${#left[@]} -gt 0 ] || break
        find "${left[@]}" -depth -type d -exec rmdir {} + 2>/dev/null || sleep 0.1
    done
    if [ -n "${FAIRLEAD_KEEP:-}" ]; then echo "files and logs are in $top"; else rm -rf "$top"; fi
}
trap clean_up EXIT

if [ -n "${FAIRLEAD_PACKAGE:-}" ]; then
    dpkg-deb --extract "$FAIRLEAD_PACKAGE" "$top/package"
    bin=$top/package/usr/bin
else
    bin=$top/bin
    mkdir "$bin"
    ln -s "$(realpath "$FAIRLEAD_BIN")" "$bin/fairlead"
fi
[ -x "$bin/fairlead" ] || { echo "there is no program $bin/fairlead" >&2; exit 1; }

[[ ! " $* " =~ \ (features|kubelet)\  ]] ||
    CGO_ENABLED=0 PATH=$PATH:/usr/local/go/bin go -C "$here/../node/plugins" build -buildvcs=false -ldflags=-s -o "$top/plugins"
[[ " $* " != *' restart '* ]] ||
    CGO_ENABLED=0 PATH=$PATH:/usr/local/go/bin go -C "$here/load" build -buildvcs=false -ldflags=-s -o "$top/load"

for part; do
    mkdir "$top/$part"
    release=${RELEASE_BIN:-}
    [[ ! $part =~ ^(upgrade|upgrade-tenants|rolling|cuts-mixed)$ ]] || release=${release:-$("$here/../../dev/scripts/previous-release.sh")}
    SECONDS=0
    env -i -C "$top/$part" PATH="$bin:$PATH" HOME="$top/$part" TESTS="$here" CGROUP="$cgroup-$part" PLUGINS="$top/plugins" \
        LOAD="$top/load" FAIRLEAD_WEED="$weed" OPENSEARCH="${OPENSEARCH:-}" LOG_LINES="${LOG_LINES:-6000}" \
        ETCD_IMAGE="${ETCD_IMAGE:+$(realpath "$ETCD_IMAGE")}" CUTS="${CUTS:-}" OUTAGES="${OUTAGES:-}" SATURATION="${SATURATION:-}" \
        RELEASE_BIN="${release:+$(realpath "$release")}" MANIFEST="$(realpath "${MONITORING_MANIFEST:-$here/../../packaging/monitoring.yaml}")" \
        unshare "${namespaces[@]}" bash -Eeuo pipefail -c '. "$TESTS/machines.sh"; . "$TESTS/parts/$0.sh"' "$part" </dev/null ||
        { echo "FAILED: $part"; exit 1; }
    echo "passed: $part ($SECONDS s)"
done
