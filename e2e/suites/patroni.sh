#!/usr/bin/env bash
# Patroni and PostgreSQL on three members, all on loopback: a leader is elected through the JSON gateway, then it and one
# member are killed, and the replica must take over with the data. Takes about a minute; installs what it needs.
#
# Usage: e2e/suites/patroni.sh [--auth]      --auth: with authentication on, and a user who may only use Patroni's keys
# FAIRLEAD_BIN names the binary (bin/fairlead, from `make build`), PATRONI another Patroni than Debian's.
set -euo pipefail
cd "$(dirname "$0")/../.."

fail() {
    printf 'patroni: %s\n' "$*" >&2
    exit 1
}

case ${1:-} in '' | --auth) ;; *) fail "usage: e2e/suites/patroni.sh [--auth]" ;; esac
readonly auth=${1:-} patroni=${PATRONI:-patroni}
fairlead=$(realpath -m "${FAIRLEAD_BIN:-bin/fairlead}")
[ -x "$fairlead" ] || fail "no binary at $fairlead: run 'make build', or set FAIRLEAD_BIN"
dev/scripts/setup.sh patroni
postgres_bin=$(printf '%s\n' /usr/lib/postgresql/*/bin/postgres | sort -V | tail -n 1 | xargs dirname)

work=$(mktemp -d)
cd "$work"
# PostgreSQL does not run as root.
unprivileged=()
if [ "$(id -u)" = 0 ]; then
    chown nobody "$work"
    unprivileged=(setpriv --reuid=nobody --regid=nogroup --clear-groups env HOME="$work")
fi

declare -A pids
# Kills a process as a power failure would, with its PostgreSQL if it has one.
crash() {
    local -a victims=("${pids[$1]}")
    [ ! -e "$1/postmaster.pid" ] || victims+=("$(head -n 1 "$1/postmaster.pid")")
    kill -KILL "${victims[0]}" 2>/dev/null || true
    wait "${victims[0]}" 2>/dev/null || true
    # On SIGQUIT the postmaster ends its children at once, without a checkpoint.
    [ ${#victims[@]} = 1 ] || kill -QUIT "${victims[1]}" 2>/dev/null || true
    unset "pids[$1]"
}

clean_up() {
    local status=$? name
    for name in "${!pids[@]}"; do crash "$name"; done
    if [ "$status" = 0 ]; then rm -rf "$work"; else printf 'patroni: the logs are in %s\n' "$work" >&2; fi
}
trap clean_up EXIT

# await WHAT COMMAND...
await() {
    local what=$1 begun=$SECONDS
    shift
    until "$@" >/dev/null 2>&1; do
        [ $((SECONDS - begun)) -lt 180 ] || fail "timed out waiting until $what"
        sleep 0.5
    done
    printf '%s (%d s)\n' "$what" $((SECONDS - begun))
}

read -r -a ports < <(python3 -c '
import socket
sockets = [socket.create_server(("127.0.0.1", 0)) for _ in range(10)]
print(*[s.getsockname()[1] for s in sockets])')
readonly clients=("${ports[@]:0:3}") peers=("${ports[@]:3:3}") apis=("${ports[@]:6:2}") databases=("${ports[@]:8:2}")

get() { curl --silent --show-error --fail --max-time 20 --noproxy '*' "http://127.0.0.1:$1" "${@:2}"; }
gateway() { get "${clients[0]}/v3/$1" --data "$2" >/dev/null; }
sql() { "$postgres_bin/psql" -XAtq -h 127.0.0.1 -p "${databases[$1]}" -U postgres -c "$2"; }
has_rows() { [ "$(sql "$1" 'SELECT count(*) FROM t')" = "$2" ]; }

start_member() {
    local client=http://127.0.0.1:${clients[$1]} peer=http://127.0.0.1:${peers[$1]}
    "$fairlead" store --name "m$1" --data-dir "m$1" --listen-client-urls "$client" --advertise-client-urls "$client" \
        --listen-peer-urls "$peer" --initial-advertise-peer-urls "$peer" \
        --initial-cluster "m0=http://127.0.0.1:${peers[0]},m1=http://127.0.0.1:${peers[1]},m2=http://127.0.0.1:${peers[2]}" \
        >>"m$1.log" 2>&1 &
    pids[m$1]=$!
}

enable_auth() {
    local name range
    for name in root patroni; do
        gateway auth/user/add "{\"name\":\"$name\",\"password\":\"secret\"}"
        gateway auth/role/add "{\"name\":\"$name\"}"
        gateway auth/user/grant "{\"user\":\"$name\",\"role\":\"$name\"}"
    done
    range="\"key\":\"$(printf /service/ | base64)\",\"range_end\":\"$(printf /service0 | base64)\""
    gateway auth/role/grant "{\"name\":\"patroni\",\"perm\":{\"permType\":\"READWRITE\",$range}}"
    gateway auth/enable '{}'
    ! gateway kv/range "{$range}" 2>/dev/null || fail "a request without a token was served"
}

start_patroni() {
    cat >"pg$1.yml" <<YAML
scope: demo
name: pg$1
restapi: {listen: "127.0.0.1:${apis[$1]}", connect_address: "127.0.0.1:${apis[$1]}"}
etcd3:
  hosts: 127.0.0.1:${clients[0]},127.0.0.1:${clients[1]},127.0.0.1:${clients[2]}
  ${auth:+username: patroni}
  ${auth:+password: secret}
bootstrap:
  dcs: {ttl: 20, loop_wait: 2, retry_timeout: 8}
  initdb: [no-sync, {auth: trust}, {locale: C}]
postgresql:
  listen: 127.0.0.1:${databases[$1]}
  connect_address: 127.0.0.1:${databases[$1]}
  data_dir: $work/pg$1
  bin_dir: $postgres_bin
  pgpass: $work/pg$1.pgpass
  parameters: {unix_socket_directories: "$work"}
  authentication:
    superuser: {username: postgres}
    replication: {username: replicator, password: secret}
watchdog: {mode: "off"}
YAML
    chmod a+r "pg$1.yml"
    "${unprivileged[@]}" "$patroni" "pg$1.yml" >"pg$1.log" 2>&1 &
    pids[pg$1]=$!
}

"$patroni" --version
for member in 0 1 2; do start_member "$member"; done
for member in 0 1 2; do await "member m$member is healthy" get "${clients[$member]}/health"; done
[ -z "$auth" ] || enable_auth

start_patroni 0
await "pg0 is the leader" get "${apis[0]}/primary"
start_patroni 1
await "pg1 is a replica" get "${apis[1]}/replica"
sql 0 'CREATE TABLE t AS SELECT 1 AS n'
await "pg1 has the first row" has_rows 1 1

# Whichever member a Patroni uses, it has to move to another one, and the leader's lease has to survive that.
for member in 0 1 2; do
    crash "m$member"
    await "the cluster works without m$member" get "${clients[(member + 1) % 3]}/health"
    start_member "$member"
    await "member m$member is back" get "${clients[$member]}/health"
done
get "${apis[0]}/primary" >/dev/null || fail "pg0 lost its leadership while members restarted"

crash pg0
crash m0
await "pg1 is the leader" get "${apis[1]}/primary"
await "pg1 accepts writes" sql 1 'INSERT INTO t VALUES (2)'
has_rows 1 2 || fail "a row was lost in the failover"
echo "patroni: passed"
