#!/usr/bin/env bash
# Tests the package on Debian with systemd and cgroup v2: two machines under qemu, on a network that leads nowhere.
# Needs root, and a Debian machine for amd64, whose release the guests get.
#
#     FAIRLEAD_PACKAGE=FILE.deb FAIRLEAD_CONTAINER_TESTS=PROGRAM run.sh [PART...]
#
# Without a package, FAIRLEAD_BIN is packaged. The parts are the scripts in parts/; all run by default, on the same machines.
# The part `upgrade` starts from the previous release, or from the program in RELEASE_BIN. FAIRLEAD_KEEP=1 keeps the disks and the logs.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
readonly here cache=${XDG_CACHE_HOME:-$HOME/.cache}/fairlead
if [ $# = 0 ]; then
    set -- containers store upgrade manual resources nfs restart reboot power wireguard features uninstall removal
fi
PATH=${FAIRLEAD_KUBERNETES_BIN:-$cache/kubernetes/bin}:$PATH:/usr/sbin
for part; do
    [ -e "$here/parts/$part.sh" ] || { echo "there is no part $part" >&2; exit 1; }
done
[ "$(id -u)" = 0 ] || { echo 'the machines need root' >&2; exit 1; }
[[ " $* " != *' features '* ]] || PATH=$PATH:/usr/local/go/bin "$here/../../dev/scripts/setup.sh" check-go

top=$(mktemp -d -t fairlead-vm-XXXXXX)
trap 'if [ -n "${FAIRLEAD_KEEP:-}" ]; then echo "disks and logs are in $top"; else rm -rf "$top"; fi' EXIT
if [ -n "${FAIRLEAD_PACKAGE:-}" ]; then
    cp "$FAIRLEAD_PACKAGE" "$top/fairlead.deb"
else
    "$here/../../dev/scripts/dist.sh" "${FAIRLEAD_BIN:?or FAIRLEAD_PACKAGE must be set}" "$top/dist" deb
    mv "$top"/dist/*.deb "$top/fairlead.deb"
fi
[[ " $* " != *' containers '* ]] || strip -o "$top/container-tests" "${FAIRLEAD_CONTAINER_TESTS:?names no program}"
[[ " $* " != *' upgrade '* ]] || strip -o "$top/release" "${RELEASE_BIN:-$("$here/../../dev/scripts/previous-release.sh")}"

[[ " $* " != *' features '* ]] ||
    CGO_ENABLED=0 PATH=$PATH:/usr/local/go/bin go -C "$here/../node/plugins" build -buildvcs=false -ldflags=-s -o "$top/plugins"

isolated=(unshare --mount --pid --fork --mount-proc --kill-child --propagation private)
env -C "$top" "${isolated[@]}" bash "$here/disk.sh" "$cache/vm" </dev/null
env -i -C "$top" PATH="$PATH" HOME="$top" TESTS="$here" PLUGINS="$top/plugins" "${isolated[@]}" --net bash -Eeuo pipefail -c '
    . "$TESTS/guests.sh"
    for part; do . "$TESTS/parts/$part.sh"; echo "passed: $part"; done' vm "$@" </dev/null
