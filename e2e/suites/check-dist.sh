#!/usr/bin/env bash
# Installs what dev/scripts/dist.sh wrote, in a temporary directory, and runs it. Needs root. Nothing is installed on this machine,
# and whatever listens does so in a network namespace of its own.
#
# Usage: e2e/suites/check-dist.sh DIRECTORY [STEP...]
#
# A step is SOURCE, SOURCE:demo or SOURCE:smoke. The first installs and inspects; the others then also run the demo or
# `chaos run smoke` (4 minutes). The sources are tarball, deb, image and cargo. The last is `cargo install --git` of this
# checkout's HEAD, a release build from nothing that takes about an hour on two cores.
# The steps store and kubeadm check the store-only tarball and image in DIRECTORY/store, and store:smoke runs the full tarball's
# `chaos run smoke` against that binary. The step etcd checks the tarball and the image there that have etcd's layout.
# tarball:portable and store:portable run e2e/suites/check-portable.sh. Without steps, all run.
set -euo pipefail
shopt -s inherit_errexit

fail() {
    printf 'check-dist: %s\n' "$*" >&2
    exit 1
}

# expect DESCRIPTION COMMAND...
expect() { "${@:2}" || fail "expected: $1"; }

# The path of the artifact whose name begins with $family and ends so.
family=fairlead
artifact() {
    local file
    file=$(cut -d' ' -f3 "$dist/SHA256SUMS" | grep "^$family.*$1\$") || fail "$dist/SHA256SUMS lists no $family*$1"
    echo "$dist/$file"
}

offline() { unshare --net sh -c 'ip link set lo up && exec "$@"' sh "$@"; }

# inspect_notices DIRECTORY [COMPONENT...]: these components, and those of every artifact, are listed with their licences.
inspect_notices() {
    local name
    for name in tokio openraft rocksdb lz4 mimalloc "${@:2}"; do
        expect "$name and its licence in the bill of materials" \
            jq -e --arg name "$name" 'any(.components[]; .name == $name and .licenses[0])' "$1/sbom.cdx.json" >/dev/null
        expect "a licence text of $name" grep -q 'licence: .*\[[0-9]' <<<"$(grep -A1 "^$name [0-9]" "$1/THIRD-PARTY-LICENSES")"
    done
    for name in 'Facebook, Inc.' 'The '{LevelDB,etcd,Kubernetes}' Authors'; do
        expect "the notice of $name" grep -qF "$name" "$1/THIRD-PARTY-LICENSES"
    done
    expect "the notices of Rust's library" test -s "$1/RUST-COPYRIGHT.html"
}

# inspect_image PRODUCT [COMPONENT...]
inspect_image() {
    local layer
    layer=$(skopeo inspect "oci-archive:$(artifact .oci.tar)" | jq -r '.Layers[0]') || fail "expected: an archive that other tools read"
    expect "an archive in Docker's format too" skopeo inspect "docker-archive:$(artifact .oci.tar)" >/dev/null
    tar --extract --to-stdout --file "$(artifact .oci.tar)" "blobs/${layer/://}" | tar --extract --gzip --directory "$work" "./usr/share/doc/$1" ./etc/ssl
    expect "Mozilla's CAs, and none that was added to this machine" cmp <(sort "$work/etc/ssl/certs/ca-certificates.crt") \
        <(sort /usr/share/ca-certificates/mozilla/*.crt)
    inspect_notices "$work/usr/share/doc/$1" ca-certificates "${@:2}"
}

# Checks the files below a prefix.
inspect() {
    local prefix=$1 fairlead=$1/bin/fairlead link unit page
    expect "a stripped binary" test -z "$(readelf --sections "$fairlead" | grep -E '\.symtab|\.debug_info')"
    expect "no path of the machine that built it" test -z "$(strings "$fairlead" | grep -F -e /registry/src/ -e /.rustup/ -e /.cache/fairlead/target)"
    expect "only fairlead and its kubectl plugins in bin, so that it shadows no other program" test "$(ls -I 'kubectl-*' "$prefix/bin")" = fairlead
    inspect_notices "$prefix/share/doc/fairlead" libbpf zstd
    for link in "$prefix"/lib/fairlead/bin/*; do
        "$link" --help >"$work/help"
        expect "$link to act as that program" test -z "$(grep -w completion "$work/help" || true)"
    done
    expect "etcd's version" grep -q '^etcd Version: ' <("$prefix/lib/fairlead/bin/etcd" --version)
    mkdir -p "$work/units"
    for unit in store server agent pods; do
        sed -E "s,^(ExecStart|ExecStop)=fairlead,\1=$fairlead," "$prefix/lib/systemd/system/fairlead-$unit.service" >"$work/units/$unit.service"
        expect "the command $unit, which a unit runs" "$fairlead" "${unit/pods/stop-pods}" --help >/dev/null
    done
    MANPATH=$prefix/share/man systemd-analyze verify "$work"/units/*.service 2>&1 | tee "$work/findings"
    expect "valid units" test -z "$(grep -E '(store|server|agent|pods)\.service' "$work/findings" || true)"
    for page in "$prefix"/share/man/man1/*; do
        expect "$page to render" test -z "$(zcat "$page" | groff -man -Tutf8 -Kutf8 -z -wmac -wsyntax 2>&1)"
    done
    expect "etcd's flags in the man page" grep -q -e --listen-client-urls <(MANPATH=$prefix/share/man man fairlead store)
    expect "valid bash" bash -n "$prefix/share/bash-completion/completions/fairlead"
    expect "valid zsh" zsh -n "$prefix"/share/zsh/*/_fairlead
    expect "fish to complete a flag" grep -q -e --etcd-servers <(XDG_DATA_HOME=$work XDG_CONFIG_HOME=$work fish --no-config -c \
        'source $argv[1]; complete -C "fairlead apiserver --etcd-s"' "$prefix/share/fish/vendor_completions.d/fairlead.fish")
    expect "valid alert rules" promtool check rules "$prefix/share/fairlead/alerts.yml" >/dev/null
    expect "a dashboard" jq -e '.panels[0]' "$prefix/share/fairlead/dashboard.json" >/dev/null
}

# Each install_SOURCE installs and inspects, and each run_SOURCE runs the installed binary.
install_tarball() {
    mkdir "$work/tarball"
    tar --extract --file "$(artifact .tar.gz)" --directory "$work/tarball" --strip-components=1
    inspect "$work/tarball"
}

run_tarball() { offline "$work/tarball/bin/fairlead" "$@"; }

# dpkg on the temporary root. It runs the package's scripts with DPKG_ROOT set, and without a chroot.
dpkg_root() {
    # The dpkg of many container images leaves out documents.
    dpkg --root "$work/deb" --path-include '*' --log "$work/dpkg.log" --force-script-chrootless --force-depends "$@" >"$work/dpkg.out" 2>&1 ||
        fail "dpkg $*: $(<"$work/dpkg.out")"
}

install_deb() {
    local root=$work/deb deb file
    deb=$(artifact .deb)
    printf 'Source: fairlead\nBuild-Depends: %s\n' "$(dpkg-deb --field "$deb" Depends)" >"$work/control"
    expect "dependencies that this machine meets" dpkg-checkbuilddeps -I "$work/control"
    expect "no conflicts" test -z "$(dpkg-deb --field "$deb" Conflicts Breaks Replaces)"
    dpkg-query --listfiles etcd-server etcd-client >"$work/etcd-files"
    expect "no file of Debian's etcd" test -z "$(dpkg-deb --fsys-tarfile "$deb" | tar --list | cut -c2- | grep -v '/$' | grep -Fxf "$work/etcd-files" || true)"
    mkdir -p "$root"/{etc,var/lib/dpkg}
    dpkg_root --install "$deb"
    expect "the user fairlead" grep -q '^fairlead:' "$root/etc/passwd"
    expect "a backup directory of that user" test "$(stat -c%u "$root/var/backups/fairlead")" = "$(grep '^fairlead:' "$root/etc/passwd" | cut -d: -f3)"
    expect "a state directory that this user can enter" test "$(stat -c%a "$root/var/lib/fairlead")" = 755
    expect "no enabled service" test -z "$(find "$root" -name '*.wants')"
    inspect "$root/usr"

    local kept=("$root"/{var/lib/fairlead/data/member,var/backups/fairlead/backup.db,etc/fairlead/n1.key})
    for file in "${kept[@]}"; do install -D /dev/null "$file"; done
    dpkg_root --purge fairlead
    expect "a purge to remove the program" test ! -e "$root/usr/bin/fairlead"
    expect "a purge to keep data, backups and keys" ls "${kept[@]}" >/dev/null
    chmod 700 "$root/var/lib/fairlead"
    dpkg_root --install "$deb"
    expect "an existing directory to keep its mode" test "$(stat -c%a "$root/var/lib/fairlead")" = 700
}

run_deb() { offline "$work/deb/usr/bin/fairlead" "$@"; }

install_cargo() {
    # Without the settings of `make`. The package must be named, because the repository has other programs too.
    env -u ROCKSDB_LIB_DIR -u ROCKSDB_STATIC -u RUSTFLAGS -u FAIRLEAD_COMMIT CARGO_TARGET_DIR="${CARGO_INSTALL_TARGET_DIR:-$work/target}" \
        cargo install --locked --git "file://$checkout" --rev "$(git -C "$checkout" rev-parse HEAD)" --root "$work/cargo" fairlead-cli
    run_cargo version
}

run_cargo() { offline "$work/cargo/bin/fairlead" "$@"; }

# Runs a function beside a containerd of its own, which has the image. The namespaces end with the function.
with_containerd() {
    unshare --net --mount --pid --fork --kill-child --mount-proc --propagation private "$script" --containerd "$dist" "$work" "$family" "$@"
}

ctr() { command ctr --address /run/containerd/containerd.sock "$@"; }

# container [ARGUMENT...]: on the namespace's loopback, below the caller's cgroup, with volumes for data and certificates.
container() {
    ctr run --rm --net-host --cgroup '' --mount "type=bind,src=$work/volume,dst=/var/lib/etcd,options=rbind:rw" \
        --mount "type=bind,src=$work/pki,dst=/etc/kubernetes/pki/etcd,options=rbind:rw" "$image" "$name" "$@"
}

eventually() {
    for _ in {1..300}; do
        if "$@" >/dev/null 2>&1; then return; fi
        sleep 0.2
    done
    "$@"
}

start_containerd() {
    ip link set lo up
    # containerd's shims use /run whatever its configuration says.
    mount -t tmpfs tmpfs /run
    rm -rf "$work/volume" "$work/pki"
    mkdir -p "$work/containerd" "$work/volume" "$work/pki"
    mount -t tmpfs tmpfs "$work/containerd"
    cat >"$work/containerd/config.toml" <<END
version = 2
root = "$work/containerd/root"
disabled_plugins = ["io.containerd.grpc.v1.cri", "io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs"]
END
    containerd --config "$work/containerd/config.toml" >"$work/containerd.log" 2>&1 &
    eventually ctr --timeout 2s --connect-timeout 2s version
    ctr images import "$(artifact .oci.tar)" >/dev/null
    image=$(ctr images list --quiet)
    # The container's cgroup has its name, and would outlive the namespaces.
    name=fairlead-check-${work##*.}
    trap 'ctr tasks delete --force "$name" >/dev/null 2>&1 || true' EXIT
}

# The image's default command is a store, whose data outlives the container.
store_in_container() {
    local round run
    export ETCDCTL_API=3
    for round in first second; do
        container </dev/null >"$work/store.log" 2>&1 &
        run=$!
        eventually etcdctl endpoint health || fail "the store did not start: $(<"$work/store.log")"
        [ $round = second ] || etcdctl put greeting hello >/dev/null
        expect "the value in the $round container" test "$(etcdctl get greeting --print-value-only)" = hello
        expect "a health check inside" ctr tasks exec --exec-id health "$name" wget -q -O /dev/null http://127.0.0.1:2379/readyz </dev/null
        ctr tasks kill "$name"
        expect "exit status 0 after SIGTERM" wait $run
    done
    container /usr/local/bin/etcd --version </dev/null >"$work/version"
    expect "etcd under its name" grep -q '^etcd Version: ' "$work/version"
}

install_image() {
    inspect_image fairlead libc6 busybox-static strace
    with_containerd store_in_container
}

# A shell is the first process: the demo's children must be reaped, and signals must act on them as elsewhere.
run_image() { with_containerd container sh -c 'fairlead "$@"; exit' sh "$@"; }

install_store() {
    local etcd=$work/store/bin/etcd command
    mkdir "$work/store"
    tar --extract --file "$(dist=$dist/store artifact .tar.gz)" --directory "$work/store" --strip-components=1
    expect "a stripped binary" test -z "$(readelf --sections "$etcd" | grep -E '\.symtab|\.debug_info')"
    expect "no path of the machine that built it" test -z "$(strings "$etcd" | grep -F -e /registry/src/ -e /.rustup/ -e /.cache/fairlead/target)"
    expect "a binary without Kubernetes" test "$("$etcd" version -o json | jq 'has("kubernetes")')" = false
    expect "etcd's version" grep -q '^etcd Version: ' <<<"$("$etcd" --version)"
    expect "etcdutl under its name" grep -q '^etcdutl version: ' <<<"$("$work/store/bin/etcdutl" version)"
    for command in snapshot member certs doctor; do
        expect "the command $command" grep -q "^Usage: etcd $command" <("$etcd" $command --help)
    done
    inspect_notices "$work/store/share/doc/fairlead-store"
    sed "s,=/usr/local/,=$work/store/," "$work/store/lib/systemd/system/fairlead-store.service" >"$work/alone.service"
    expect "a unit that runs this binary" grep -q "^ExecStart=$etcd --config-file " "$work/alone.service"
    systemd-analyze verify "$work/alone.service" 2>&1 | tee "$work/findings"
    expect "a valid unit" test -z "$(grep alone.service "$work/findings" || true)"
    expect "the unit's user and directories" ls "$work"/store/lib/{sysusers,tmpfiles}.d/fairlead.conf >/dev/null
}

run_store() {
    install_once tarball
    run_tarball "$@" --target "store=$work/store/bin/etcd"
}

# The command, volumes and probes of the manifest that `kubeadm init phase etcd local` writes in Kubernetes 1.34.
kubeadm_pod() {
    local pki=/etc/kubernetes/pki/etcd node=127.0.0.2 certificate round probe run
    local command=(
        etcd --name=n1 --data-dir=/var/lib/etcd --initial-cluster=n1=https://$node:2380
        --listen-client-urls=https://127.0.0.1:2379,https://$node:2379 --advertise-client-urls=https://$node:2379
        --listen-peer-urls=https://$node:2380 --initial-advertise-peer-urls=https://$node:2380
        --listen-metrics-urls=http://127.0.0.1:2381
        --cert-file=$pki/server.crt --key-file=$pki/server.key --trusted-ca-file=$pki/ca.crt --client-cert-auth=true
        --peer-cert-file=$pki/peer.crt --peer-key-file=$pki/peer.key --peer-trusted-ca-file=$pki/ca.crt --peer-client-cert-auth=true
        --feature-gates=InitialCorruptCheck=true --snapshot-count=10000 --watch-progress-notify-interval=5s
    )
    for certificate in init "member "{server,peer}" --hosts=127.0.0.1,$node" "client apiserver"; do
        container etcd certs --dir $pki $certificate </dev/null >/dev/null
    done
    expect "a container that runs as root" test "$(stat -c%u "$work/pki/ca.key")" = 0
    export ETCDCTL_API=3 ETCDCTL_ENDPOINTS=https://$node:2379 no_proxy='*'
    export ETCDCTL_CACERT=$work/pki/ca.crt ETCDCTL_CERT=$work/pki/apiserver.crt ETCDCTL_KEY=$work/pki/apiserver.key
    for round in first second; do
        container "${command[@]}" </dev/null >"$work/store.log" 2>&1 &
        run=$!
        eventually curl -fsS http://127.0.0.1:2381/readyz || fail "the startup probe failed: $(<"$work/store.log")"
        # Older manifests probe /health.
        for probe in livez 'health?exclude=NOSPACE&serializable=true' 'health?serializable=false'; do
            expect "the probe /$probe to pass" curl -fsS -o /dev/null "http://127.0.0.1:2381/$probe"
        done
        [ $round = second ] || etcdctl put greeting hello >/dev/null
        expect "the value in the $round container" test "$(etcdctl get greeting --print-value-only)" = hello
        ctr tasks kill "$name"
        expect "exit status 0 after SIGTERM" wait $run
    done
}

install_kubeadm() {
    local dist=$dist/store
    inspect_image fairlead-store
    with_containerd kubeadm_pod
}

# As Kubespray and Autobase use it: single programs from the directory that has the archive's name.
etcd_tarball() {
    local tarball top program version
    tarball=$(artifact .tar.gz) && top=$(basename "$tarball" .tar.gz)
    for program in etcd etcdctl etcdutl; do
        mkdir "$work/$program"
        tar --extract --file "$tarball" --directory "$work/$program" --strip-components=1 "$top/$program"
    done
    version=$("$work/etcd/etcd" --version | sed -n 's/^etcd Version: //p')
    expect "etcd's name for the archive" test "$top" = "etcd-v$version-linux-$(dpkg --print-architecture)"
    expect "etcdutl under its name" grep -q '^etcdutl version: ' <<<"$("$work/etcdutl/etcdutl" version)"
    # The PID namespace ends the member.
    expect "a backup by etcdctl that etcdutl restores" offline unshare --pid --fork --kill-child sh -ec '
        etcd/etcd --data-dir=etcd/data 2>etcd/log &
        etcdctl/etcdctl --dial-timeout=60s --command-timeout=60s put greeting hello
        etcdctl/etcdctl snapshot save etcd/backup.db 2>>etcd/log
        etcdutl/etcdutl snapshot restore etcd/backup.db --data-dir=etcd/restored 2>>etcd/log' >/dev/null
    tar --extract --file "$tarball" --directory "$work" --exclude "$top/etcd*"
    inspect_notices "$work/$top" etcd-client
    expect "etcdctl's libraries in the bill of materials" jq -e 'any(.components[]; .name == "golang-google-grpc")' "$work/$top/sbom.cdx.json" >/dev/null
}

# The default command, probed from inside as compose files do.
etcd_in_container() {
    local run inside=(ctr tasks exec --exec-id probe "$name")
    expect "etcd's name and a version of etcd as the tag" grep -qE '^localhost/etcd:3\.[0-9]+\.[0-9]+-fairlead(\.[0-9a-z]+){4,}$' <<<"$image"
    expect "a failed probe without a member" grep -q unhealthy <<<"$(container etcdctl endpoint health </dev/null 2>&1)"
    container </dev/null >"$work/store.log" 2>&1 &
    run=$!
    eventually "${inside[@]}" etcdctl endpoint health </dev/null || fail "the probe failed: $(<"$work/store.log")"
    expect "etcdctl to resolve a name" "${inside[@]}" /usr/local/bin/etcdctl --endpoints=localhost:2379 snapshot save backup.db </dev/null &>/dev/null
    expect "etcdutl to read that backup" "${inside[@]}" /usr/local/bin/etcdutl snapshot status backup.db </dev/null >/dev/null
    ctr tasks kill "$name"
    expect "exit status 0 after SIGTERM" wait $run
}

install_etcd() {
    local dist=$dist/store family=etcd
    with_containerd etcd_in_container
    with_containerd kubeadm_pod
    etcd_tarball
    inspect_image fairlead-store etcd-client libc6
}

declare -A installed=()
install_once() {
    [ -n "${installed[$1]:-}" ] || "install_$1"
    installed[$1]=yes
}

verify_sums() { (cd "$1" && sha256sum --check --quiet SHA256SUMS) || fail "$1 has no intact artifacts: run make dist"; }

demo() {
    local line
    printf '%s\n' 'kill leader' status quit | "run_$1" demo | tee "$work/demo.log"
    for line in 'ok kubernetes ' 'ok kill ' 'ok leader .* 2 of 3 members: writes succeed' 'ok stop '; do
        expect "the demo to print '$line'" grep -q "^$line" "$work/demo.log"
    done
}

smoke() { "run_$1" chaos run smoke </dev/null; }

portable() {
    if [ "$1" = store ]; then
        cp "$(dist=$dist/store artifact .debug)" "$work/store/bin/etcd.debug"
        "$checkout/e2e/suites/check-portable.sh" "$work/store/bin/etcd"
        inspect_notices "$work/store/share/doc/fairlead-store" libc6-dev
    else
        local sysroot=${XDG_CACHE_HOME:-$HOME/.cache}/fairlead/glibc-2.34/$HOSTTYPE-conda-linux-gnu/sysroot
        cp "$(artifact .debug)" "$work/tarball/bin/fairlead.debug"
        "$checkout/e2e/suites/check-portable.sh" "$work/tarball/bin/fairlead" "${GLIBC_DIR:-$sysroot/lib64}"
    fi
}

if [ "${1:-}" = --containerd ]; then
    dist=$2 work=$3 family=$4
    start_containerd </dev/null
    "${@:5}"
    exit
fi

[ $# -ge 1 ] || fail "usage: e2e/suites/check-dist.sh DIRECTORY [STEP...]"
[ "$(id -u)" = 0 ] || fail "namespaces, dpkg and containerd need root"
script=$(realpath "$0") dist=$(realpath -m "$1")
checkout=$(realpath "$(dirname "$script")/../..")
shift
if [ $# -eq 0 ] && [ -d "$dist/store" ] && [ ! -e "$dist/SHA256SUMS" ]; then
    set -- store store:portable kubeadm etcd
elif [ $# -eq 0 ]; then
    set -- tarball:portable {tarball,deb,image,cargo}{,:demo,:smoke}
    # `make dist FROM=` writes no store-only artifacts.
    if [ -d "$dist/store" ]; then set -- store store:portable kubeadm etcd store:smoke "$@"; else echo "check-dist: store, kubeadm and etcd skipped: $dist/store does not exist"; fi
fi
for step in "$@"; do
    [[ $step =~ ^((tarball|deb|image|cargo)(:demo|:smoke)?|store(:smoke)?|(tarball|store):portable|kubeadm|etcd)$ ]] || fail "unknown step $step: see the head of $0"
done
[[ ! $* =~ tarball|deb|image|store:smoke ]] || verify_sums "$dist"
[[ ! $* =~ store|kubeadm|etcd ]] || verify_sums "$dist/store"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
unset FAIRLEAD_BIN

for step in "$@"; do
    source=${step%:*}
    install_once "$source"
    [ "$step" = "$source" ] || "${step#*:}" "$source"
    echo "check-dist: $step passed"
done
