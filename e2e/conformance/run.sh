#!/usr/bin/env bash
# Runs the cases on two machines of ../machines, with our programs, with upstream's, or with upstream's around our apiserver. Needs root.
#
#     FAIRLEAD_BIN=PROGRAM FAIRLEAD_KUBERNETES_BIN=DIRECTORY run.sh ours|upstream|mixed [ARGUMENT OF main.py...]
#
# FAIRLEAD_KEEP=1 keeps the files and logs.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
[[ ${1:-} =~ ^(ours|upstream|mixed)$ ]] || { echo 'the first argument must be ours, upstream or mixed' >&2; exit 1; }
: "${FAIRLEAD_BIN:?}" "${FAIRLEAD_KUBERNETES_BIN:?}"
top=$(mktemp -d -t fairlead-conformance-XXXXXX)

# Processes, mounts and interfaces end with the namespaces. A cgroup can be removed once its last process is gone.
clean_up() {
    shopt -s nullglob
    for _ in $(seq 300); do
        local left=(/sys/fs/cgroup/{,*/}"${top##*/}"-*/)
        [ ${#left[@]} -gt 0 ] || break
        find "${left[@]}" -depth -type d -exec rmdir {} + 2>/dev/null || sleep 0.1
    done
    if [ -n "${FAIRLEAD_KEEP:-}" ]; then echo "files and logs are in $top"; else rm -rf "$top"; fi
}
trap clean_up EXIT

mkdir "$top/bin"
ln -s "$(realpath "$FAIRLEAD_BIN")" "$top/bin/fairlead"
env -i -C "$top" PATH="$top/bin:$FAIRLEAD_KUBERNETES_BIN:$PATH:/usr/sbin" HOME="$top" CGROUP="${top##*/}" SUITE="$here" TESTS="$here/../machines" \
    unshare --net --uts --mount --pid --fork --mount-proc --kill-child --propagation private bash -Eeuo pipefail "$here/cluster.sh" "$@" </dev/null
