#!/usr/bin/env bash
# Runs three store members with mutual TLS, each in a root directory without the libraries of this machine. Needs root.
#
# Usage: e2e/suites/check-portable.sh ETCD                      the roots have no library at all
#        e2e/suites/check-portable.sh FAIRLEAD GLIBC_DIRECTORY  they have the glibc 2.34 of that directory, and libseccomp
#
# Members know each other only by name. n1 has /etc/hosts, and n2 asks DNS. n3 is like a real host: it also has /proc, /tmp and an
# nsswitch.conf with other modules. n2's peer URL has a trailing dot. Everything runs in namespaces that end with the script.
set -euo pipefail
shopt -s inherit_errexit
PATH=$PATH:/usr/sbin

fail() {
    printf 'check-portable: %s\n' "$*" >&2
    exit 1
}

if [ $$ != 1 ]; then
    [ -x "${1:-}" ] || fail "usage: e2e/suites/check-portable.sh BINARY [GLIBC_DIRECTORY]"
    scratch=$(mktemp -d)
    trap 'rm -rf "$scratch"' EXIT
    unshare --net --mount --pid --fork --kill-child --mount-proc "$0" "$scratch" "$(realpath "$1")" "${2:+$(realpath -m "$2")}"
    exit
fi
binary=$2 glibc=$3
cd "$1"

# What all three roots have.
make_base() {
    local loader
    mkdir -p base/etc
    cp "$binary" base/etcd
    [ ! -e "$binary.debug" ] || cp "$binary.debug" "base/$(readelf --string-dump=.gnu_debuglink "$binary" | grep -ao '[^ ]*\.debug$')"
    [ -n "$glibc" ] || return 0
    grep -qa 'release version 2\.34\.' "$glibc/libc.so.6" || fail "$glibc has no glibc 2.34: install micromamba for make distcheck, or set GLIBC_DIR"
    loader=$(readelf --program-headers "$binary" | sed -n 's/.*interpreter: \(.*\)]/\1/p')
    install -D "$glibc/${loader##*/}" "base$loader"
    install -D -t base/lib64 "$glibc"/lib{c,m}.so.6 "$(cc -print-file-name=libseccomp.so.2)"
}

inside() { env -i LD_BIND_NOW=1 "$(command -v chroot)" "$1" /etcd "${@:2}"; }

start() {
    local name=n$1 address=127.0.0.1$1 peers=([1]=https://n1.test:2380 https://n2.test.:2380 https://n3.test:2380)
    inside "$name" --name "$name" --data-dir /data --enable-pprof \
        --initial-cluster "n1=${peers[1]},n2=${peers[2]},n3=${peers[3]}" \
        --listen-peer-urls "https://$address:2380" --initial-advertise-peer-urls "${peers[$1]}" \
        --listen-client-urls "https://$address:2379" --advertise-client-urls "https://$name.test:2379" \
        --{,peer-}cert-file="/pki/$name.crt" --{,peer-}key-file="/pki/$name.key" \
        --{,peer-}trusted-ca-file=/pki/ca.crt --{,peer-}client-cert-auth >"$name.log" 2>&1 &
}

# call MEMBER PATH [CURL_ARGUMENT...]
call() {
    curl --fail --silent --show-error --max-time 60 --noproxy '*' --resolve "n$1.test:2379:127.0.0.1$1" \
        --cacert base/pki/ca.crt --cert base/pki/admin.crt --key base/pki/admin.key "https://n$1.test:2379$2" "${@:3}"
}

ip link set lo up
make_base
inside base --version >/dev/null || fail "$binary needs more than ${glibc:+glibc 2.34 and libseccomp in }an empty root; it names" \
    "$(objdump --private-headers "$binary" | awk '$1 == "NEEDED" { print $2 }' | xargs)"
inside base certs --dir /pki init >/dev/null
inside base certs --dir /pki client admin >/dev/null
for i in 1 2 3; do
    # A member checks that a peer connects from an address of its certificate's names, and on loopback that is 127.0.0.1.
    inside base certs --dir /pki member n$i --hosts n$i.test,source.test >/dev/null
    cp -al base n$i
    echo "127.0.0.1$i n$i.test" >>hosts
done
echo '127.0.0.1 source.test' >>hosts
# Nothing listens at the first address of each name.
{ echo '::1 n2.test n3.test' && cat hosts; } >n1/etc/hosts
echo 'nameserver 127.0.0.53' | tee n2/etc/resolv.conf >n3/etc/resolv.conf
# If the static binary tried to load the module, its search would end there.
if [ -z "$glibc" ]; then action='UNAVAIL=return'; else action='!UNAVAIL=return'; fi
echo "hosts: files myhostname resolve [$action] dns" >n3/etc/nsswitch.conf
mkdir n3/{proc,tmp}
mount -t proc proc n3/proc
dnsmasq --conf-file=/dev/null --pid-file= --user=root --no-resolv --no-hosts --addn-hosts="$PWD/hosts" --local=/test/ \
    --listen-address=127.0.0.53 --bind-interfaces --log-facility="$PWD/dns.log"

trap '[ $? = 0 ] || tail -n 15 ./*.log >&2' EXIT
for i in 1 2 3; do start $i; done
for i in 1 2 3; do
    call $i /readyz --retry 60 --retry-delay 1 --retry-max-time 60 --retry-connrefused &>/dev/null || fail "n$i did not get ready"
done
for i in 1 2 3; do
    call $i /v3/kv/put --data "{\"key\": \"key$i\", \"value\": \"val$i\"}" >/dev/null
    for reader in 1 2 3; do
        [[ $(call $reader /v3/kv/range --data "{\"key\": \"key$i\"}") == *\"val$i\"* ]] || fail "n$reader lacks the write to n$i"
    done
done

grep -q '^process_resident_memory_bytes [1-9]' <(call 3 /metrics) || fail "n3 does not report its memory"
metrics=$(call 1 /metrics)
[[ $metrics != *process_resident_memory_bytes* ]] || fail "n1 reports memory that it cannot measure without /proc"

# A member with default flags and its client, in a root with nothing in /etc.
inside base --data-dir /data >lone.log 2>&1 &
curl --fail --silent --noproxy '*' --retry 60 --retry-delay 1 --retry-connrefused http://127.0.0.1:2379/readyz >/dev/null ||
    fail "a member with default flags did not get ready"
inside base snapshot save /backup.db --endpoints localhost:2379 >client.log 2>&1 || fail "a client does not find localhost"

inside n1 snapshot save /backup.db --endpoints https://n3.test:2379 --cacert /pki/ca.crt --cert /pki/admin.crt --key /pki/admin.key \
    >client.log 2>&1 || fail "a client does not try a name's second address"

# The profiler uses the unwinder that is linked in. A thread's outermost Rust frame shows that it has walked a whole stack.
call 3 '/debug/pprof/profile?seconds=2' --output profile &
profiler=$!
while kill -0 $profiler 2>/dev/null; do call 3 '/metrics?[1-50]' >/dev/null; done
wait $profiler || fail "n3 served no CPU profile"
grep -qa thread_start <(zcat --force profile) || fail "the CPU profile has no whole stack; a stripped binary needs $binary.debug"
