#!/usr/bin/env bash
# Installs what building and testing need and this machine lacks; well under a second where nothing is missing.
#
# Each need is found by what is used (a program, a header), so that other ways of installing count too. Installs with apt
# as root, or through a password-less sudo; otherwise says what is missing. Never installs a Rust toolchain: that choice
# is yours. Where python3 is too old, installs one with micromamba, and links it into the cache's `bin`, which the Makefile puts on PATH.
# Usage: dev/scripts/setup.sh [store|store-demo|store-test|build|dist|test|conformance|machines|opensearch|s3|proof|performance|vm|distcheck|compose|helm|kubeadm|patroni|previous-release|lint|lint-go|python|check-go]
# (each after store-test includes build; proof, performance, vm and distcheck include test, the default; patroni, previous-release,
# lint and lint-go are what e2e/suites/patroni.sh, dev/scripts/previous-release.sh and dev/scripts/lint_scripts.py run, and nothing else;
# python installs only that, and check-go nothing)
set -euo pipefail

readonly what=${1:-test}
readonly rustc_min=1.100 go_min=1.27 python_min=3.15
readonly kubernetes_version=1.34.3
readonly kubernetes_dir=${XDG_CACHE_HOME:-$HOME/.cache}/fairlead/kubernetes
readonly links=${kubernetes_dir%/*}/bin

fail() {
    printf 'setup: %s\n' "$*" >&2
    exit 1
}

has() { command -v "$1" >/dev/null 2>&1; }

has_libclang() {
    [ -n "${LIBCLANG_PATH:-}" ] || compgen -G '/usr/lib/llvm-*/lib/libclang*.so*' >/dev/null || ldconfig -p 2>/dev/null | grep -q 'libclang[-.0-9]*\.so'
}

has_static_busybox() { has busybox && ! ldd "$(command -v busybox)" >/dev/null 2>&1; }

check_rust() {
    has cargo && has rustc || fail "no Rust toolchain found (cargo, rustc): install Rust $rustc_min or newer, see https://rustup.rs"
    local version
    version=$(rustc --version | cut -d' ' -f2)
    [ "$(printf '%s\n%s\n' "$rustc_min" "${version%%-*}" | sort -V | head -n 1)" = "$rustc_min" ] ||
        fail "rustc is $version, Fairlead needs $rustc_min or newer: try 'rustup update stable'"
}

# Asks one of our modules, because an older Go may switch to the toolchain that it names.
has_go() { go -C "$(dirname "$0")/../../e2e/node/plugins" list -m >/dev/null 2>&1; }

has_python() { python3 -c "import sys; sys.exit(sys.version_info < (${python_min/./, }))" 2>/dev/null; }

# install_toolchain NAME VERSION PACKAGE PROGRAM...: Debian 12's Python and Go are too old. Only the named programs are linked,
# because the package's dependencies would hide the system's, such as openssl.
install_toolchain() {
    local directory=${kubernetes_dir%/*}/${1,,} advice="Fairlead's tests and tools need $1 $2 or newer: install it" program
    has micromamba || fail "$advice as '$4' on PATH, or install micromamba, with which this script does so"
    printf 'setup: installing %s %s into %s\n' "$1" "$2" "$directory" >&2
    micromamba create --yes --quiet --prefix "$directory" --override-channels --channel conda-forge "$3=$2" </dev/null >&2 ||
        fail "$advice as '$4' on PATH; micromamba could not"
    mkdir -p "$links"
    for program in "${@:4}"; do ln -sfn "$directory/bin/$program" "$links/$program"; done
    hash -r
}

install_go() { has_go || install_toolchain Go "$go_min" go-nocgo go gofmt; }

install_python() { has_python || install_toolchain Python "$python_min" python python3; }

# Fills `missing` with the Debian packages that give what is not there.
missing=()
need() { missing+=("$@"); }

find_missing_for_store_tests() {
    # The real etcd and its client: the conformance tests compare with them.
    has etcd || need etcd-server
    has etcdctl || need etcd-client
    has curl || need curl
    python3 -c 'import ensurepip, venv' 2>/dev/null || need python3-venv
    # Faults of the clock and of the disk: `chaos doctor` says what they need.
    compgen -G '/usr/lib*/*/faketime/libfaketimeMT.so.1' >/dev/null || need libfaketime
    # Faults of the firewall, in network namespaces.
    has ip || need iproute2
    has nft || [ -x /usr/sbin/nft ] || need nftables
}

find_missing() {
    has c++ || need g++
    has clang || need clang
    has_libclang || need libclang-dev
    has protoc || need protobuf-compiler
    [ -e /usr/include/google/protobuf/descriptor.proto ] || [ -e /usr/local/include/google/protobuf/descriptor.proto ] || need libprotobuf-dev
    [ "$what" != store ] || return 0
    # Slow and failing disk syncs, in `chaos run smoke` too.
    has strace || need strace
    [[ $what == store-demo || $what == build || $what == dist ]] || find_missing_for_store_tests
    [[ $what != store-* ]] || return 0
    # The embedded container runtime, and the demo's image.
    has pkg-config || need pkg-config
    [ -e /usr/include/seccomp.h ] || need libseccomp-dev
    [ -e /usr/include/libelf.h ] || need libelf-dev
    [ -e /usr/include/zlib.h ] || need zlib1g-dev
    has_static_busybox || need busybox-static
    # Services and NetworkPolicy, in the demo too.
    has nft || [ -x /usr/sbin/nft ] || need nftables
    if [[ $what == dist* || $what == vm || $what == compose || $what == helm || $what == kubeadm ]]; then
        # For the packages' tests.
        [ -x /usr/bin/python3 ] || need python3
        has dpkg-shlibdeps || need dpkg-dev
        has jq || need jq
        # Goes into the artifacts that have etcd's layout.
        [ -x /usr/bin/etcdctl ] || need etcd-client
        [ -e /etc/ssl/certs/ca-certificates.crt ] || need ca-certificates
    fi
    [[ $what != build && $what != dist && $what != compose ]] || return 0
    # Tests of the node agent compare with containerd, and pull from a registry on loopback.
    has containerd || need containerd
    has runc || need runc
    [ -e /usr/lib/cni/bridge ] || need containernetworking-plugins
    has ip || need iproute2
    has nft || need nftables
    has iptables || need iptables
    has catatonit || need catatonit
    has docker-registry || need docker-registry
    has skopeo || need skopeo
    # Plays the apiserver's transcripts; any version since 1.20 will do.
    has kubectl || need kubernetes-client
    # Evaluates the alert rules and the dashboard.
    has promtool || need prometheus
    has bird || [ -x /usr/sbin/bird ] || need bird2
    [ -x /usr/sbin/nginx ] || need nginx
    # Runs packaging/haproxy/haproxy.cfg in front of the apiservers.
    has haproxy || [ -x /usr/sbin/haproxy ] || need haproxy
    has dig || need bind9-dnsutils
    has openssl || need openssl
    # Reads the archive's files in `make machines` and `make s3`.
    has zstd || need zstd
    # The dashboard's tests drive a browser.
    has chromium || need chromium
    has chromedriver || need chromium-driver
    /usr/bin/python3 -c 'import selenium' 2>/dev/null || need python3-selenium
    # The client of e2e/conformance.
    /usr/bin/python3 -c 'import websocket, yaml' 2>/dev/null || need python3-{websocket,yaml}
    if [ "$what" = vm ]; then
        has qemu-system-x86_64 || need qemu-system-x86
        has debootstrap || need debootstrap
        has mke2fs || need e2fsprogs
        has ssh || need openssh-client
    fi
    [ "$what" != conformance ] || /usr/bin/python3 -c 'import cryptography, jwt' 2>/dev/null ||
        need python3-{cryptography,jwt}
    [ "$what" != machines ] || has prometheus-node-exporter || need prometheus-node-exporter
    [ "$what" != kubeadm ] || /usr/bin/python3 -c 'import yaml' 2>/dev/null || need python3-yaml
    [ "$what" != proof ] || has jq || need jq
    [ "$what" != performance ] || has dnsperf || need dnsperf
    [ "$what" != performance ] || has wrk || need wrk
    [[ $what != machines && $what != distcheck && $what != performance ]] || [ -x /usr/sbin/dnsmasq ] || need dnsmasq-base
    [ "$what" != machines ] || has dbus-daemon || need dbus-daemon
    if [ "$what" = distcheck ]; then
        has systemd-analyze || need systemd
        has man || need man-db
        has zsh || need zsh
        has fish || need fish
    fi
}

find_missing_for_patroni() {
    has "${PATRONI:-patroni}" || need patroni python3-etcd
    compgen -G '/usr/lib/postgresql/*/bin/postgres' >/dev/null || need postgresql
    has curl || need curl
    has python3 || need python3
}

as_root() {
    if [ "$(id -u)" = 0 ]; then "$@"; else sudo -n "$@"; fi
}

# A freshly installed etcd-server would start a service on 2379. The policy file is Debian's way to say no; it is there
# only for the time of the installation, and an existing one stays as it is.
readonly policy=/usr/sbin/policy-rc.d
deny_services() {
    [ ! -e "$policy" ] || return 0
    trap 'as_root rm -f "$policy"' EXIT
    printf '#!/bin/sh\nexit 101\n' | as_root tee "$policy" >/dev/null
    as_root chmod 755 "$policy"
}

install_missing() {
    has apt-get || fail "missing: ${missing[*]} (Debian's names); no apt-get here, so please install them by your system's means"
    [ "$(id -u)" = 0 ] || sudo -n true 2>/dev/null || fail "missing: ${missing[*]}; as root: apt-get install ${missing[*]}"
    printf 'setup: installing %s\n' "${missing[*]}" >&2
    deny_services
    local -a apt=(env DEBIAN_FRONTEND=noninteractive apt-get -qq -o DPkg::Lock::Timeout=300)
    # Lists may be old or absent; a mirror that is down only matters if the installation then fails.
    as_root "${apt[@]}" update >&2 || printf 'setup: apt-get update failed, trying with the lists that are there\n' >&2
    as_root "${apt[@]}" install -y --no-install-recommends "${missing[@]}" </dev/null >&2 ||
        fail "apt-get could not install ${missing[*]}: see its words above"
    # Where the policy could not hold (a service manager of its own), the tests still need 2379 free.
    if [[ " ${missing[*]} " == *' etcd-server '* ]] && has systemctl && systemctl is-active --quiet etcd 2>/dev/null; then
        as_root systemctl disable --now etcd >&2
    fi
    # Tests start these themselves. Left enabled, they would start at the next boot, the registry on an open port.
    local service
    for service in bird containerd docker-registry haproxy nginx patroni postgresql prometheus; do
        if [[ " ${missing[*]} " == *" ${service/bird/bird2} "* ]] && has systemctl; then
            as_root systemctl disable "$service" >&2 || printf 'setup: could not disable the service %s\n' "$service" >&2
        fi
    done
}

# Kubernetes' own programs, which tests compare with. Without micromamba those tests are reported as skipped.
install_kubernetes() {
    [ -z "${FAIRLEAD_KUBERNETES_BIN:-}" ] && has micromamba || return 0
    ! compgen -G "$kubernetes_dir/conda-meta/kubernetes-server-$kubernetes_version-*" >/dev/null || return 0
    printf 'setup: installing Kubernetes %s into %s\n' "$kubernetes_version" "$kubernetes_dir" >&2
    micromamba create --yes --quiet --prefix "$kubernetes_dir" --override-channels --channel conda-forge \
        kubernetes-{server,node,client}="$kubernetes_version" </dev/null >&2 ||
        fail "micromamba could not install Kubernetes $kubernetes_version; FAIRLEAD_KUBERNETES_BIN can name another copy"
}

# Debian's Prometheus is built without Kubernetes discovery.
install_prometheus() {
    local directory=${kubernetes_dir%/*}/prometheus
    [ ! -x "$directory/bin/prometheus" ] && has micromamba || return 0
    micromamba create --yes --quiet --prefix "$directory" --override-channels --channel conda-forge prometheus </dev/null >&2 ||
        fail 'micromamba could not install Prometheus'
}

install_opensearch() {
    local directory=${kubernetes_dir%/*}/opensearch
    [ ! -x "$directory/libexec/opensearch/bin/opensearch" ] || return 0
    has micromamba || fail 'OpenSearch comes from conda-forge: install micromamba'
    micromamba create --yes --quiet --prefix "$directory" --override-channels --channel conda-forge opensearch=3.5.0 </dev/null >&2 ||
        fail 'micromamba could not install OpenSearch'
}

# Without micromamba, the test of the chart's values is reported as skipped.
install_helm() {
    local directory=${kubernetes_dir%/*}/helm
    [ ! -x "$directory/bin/helm" ] && has micromamba || return 0
    micromamba create --yes --quiet --prefix "$directory" --override-channels --channel conda-forge kubernetes-helm=4.2.0 </dev/null >&2 ||
        fail 'micromamba could not install Helm'
}

install_seaweedfs() {
    local directory=${kubernetes_dir%/*}/seaweedfs
    [ ! -x "$directory/bin/weed" ] || return 0
    has micromamba || fail 'SeaweedFS comes from conda-forge: install micromamba'
    micromamba create --yes --quiet --prefix "$directory" --override-channels --channel conda-forge seaweedfs=4.18 </dev/null >&2 ||
        fail 'micromamba could not install SeaweedFS'
}

install_compose() {
    local directory=${kubernetes_dir%/*}/compose
    [ ! -x "$directory/bin/docker-compose" ] || return 0
    has micromamba || fail 'docker-compose comes from conda-forge: install micromamba'
    micromamba create --yes --quiet --prefix "$directory" --override-channels --channel conda-forge docker-compose=5.5.1 </dev/null >&2 ||
        fail 'micromamba could not install docker-compose'
}

# install_cargo_tool NAME VERSION [ARGUMENT...]: for dev/scripts/notices.py. Debian 12 has no packages of these.
install_cargo_tool() {
    local directory=${kubernetes_dir%/*}/tools
    [ -x "$directory/bin/$1" ] && grep -qsF "\"$1 $2 " "$directory/.crates.toml" ||
        env -u CARGO_TARGET_DIR cargo install --locked --debug --config profile.dev.debug=false --root "$directory" "$1@$2" "${@:3}" ||
        fail "cargo could not install $1"
}

install_notice_tools() {
    install_cargo_tool cargo-cyclonedx 0.5.10
    # Unoptimized, it takes minutes to identify the texts.
    install_cargo_tool cargo-about 0.9.3 --features cli --config=profile.dev.package.{spdx,regex-automata}.opt-level=3
}

# The oldest glibc that the packaged `fairlead` runs on. Without it, the step tarball:portable fails.
install_old_glibc() {
    local directory=${kubernetes_dir%/*}/glibc-2.34
    [ -z "${GLIBC_DIR:-}" ] && has micromamba || return 0
    ! compgen -G "$directory/conda-meta/sysroot_*" >/dev/null || return 0
    micromamba create --yes --quiet --prefix "$directory" --override-channels --channel conda-forge \
        "sysroot_linux-${HOSTTYPE#x86_}=2.34" </dev/null >&2 || fail 'micromamba could not install glibc 2.34'
}

install_linters() {
    local directory=${kubernetes_dir%/*}/lint pinned='ruff==0.17.9 mypy==2.5.0'
    install_python
    has shellcheck || need shellcheck
    python3 -c 'import ensurepip, venv' 2>/dev/null || need python3-venv
    [ ${#missing[@]} -eq 0 ] || install_missing
    [ "$(cat "$directory/installed" 2>/dev/null)" != "$python_min $pinned" ] || return 0
    printf 'setup: installing %s into %s\n' "$pinned" "$directory" >&2
    # shellcheck disable=SC2086
    python3 -m venv --clear "$directory" && "$directory/bin/pip" install --quiet --disable-pip-version-check $pinned >&2 ||
        fail "pip could not install $pinned"
    echo "$python_min $pinned" >"$directory/installed"
}

if [ "$what" = check-go ]; then
    has_go || fail "the tests' Go programs need Go $go_min or newer: install it, see https://go.dev/dl"
    exit
fi
PATH=$links:$PATH
if [ "$what" = python ]; then
    install_python
    exit
fi
if [[ $what == lint* ]]; then
    # The lint and its test may start at the same time.
    mkdir -p "${kubernetes_dir%/*}"
    exec 9>"${kubernetes_dir%/*}/lint.lock"
    flock 9
    if [ "$what" = lint ]; then install_linters; else install_go; fi
    exit
fi
if [ "$what" = patroni ]; then
    find_missing_for_patroni
    [ ${#missing[@]} -eq 0 ] || install_missing
    exit
fi
if [ "$what" = previous-release ]; then
    has g++-12 || need g++-12
    [ ${#missing[@]} -eq 0 ] || install_missing
    exit
fi
check_rust
[[ $what == store || $what == store-demo || $what == build ]] || install_python
find_missing
[ ${#missing[@]} -eq 0 ] || install_missing
[[ $what == store* || $what == build || $what == dist* || $what == compose ]] || install_kubernetes
[[ $what != dist && $what != vm ]] || install_notice_tools
[ "$what" != distcheck ] || install_old_glibc
[ "$what" != machines ] || install_prometheus
[ "$what" != opensearch ] || install_opensearch
[[ $what != test && $what != helm ]] || install_helm
[ "$what" != s3 ] || install_seaweedfs
[ "$what" != compose ] || install_compose
