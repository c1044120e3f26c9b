#!/usr/bin/env bash
# Wraps Patroni and PostgreSQL for `fairlead chaos run program`. An act is a committed write to this replica's database, while
# the leader key has the replica's name. PostgreSQL does not run as root.
postgres_bin=$(printf '%s\n' /usr/lib/postgresql/*/bin | sort -V | tail -n 1)
cd "$CHAOS_DIR" || exit
cat >patroni.yml <<YAML
scope: demo
name: $CHAOS_REPLICA
restapi: {listen: "127.0.0.1:$CHAOS_PORT", connect_address: "127.0.0.1:$CHAOS_PORT"}
etcd3: {hosts: "${CHAOS_ENDPOINTS//http:\/\//}", use_proxies: true}
bootstrap:
  dcs: {ttl: 20, loop_wait: 2, retry_timeout: 8}
  initdb: [no-sync, {auth: trust}, {locale: C}]
postgresql:
  listen: 127.0.0.1:$CHAOS_SECOND_PORT
  connect_address: 127.0.0.1:$CHAOS_SECOND_PORT
  data_dir: $CHAOS_DIR/data
  bin_dir: $postgres_bin
  pgpass: $CHAOS_DIR/pgpass
  parameters: {unix_socket_directories: "$CHAOS_DIR"}
  authentication: {superuser: {username: postgres}, replication: {username: replicator, password: secret}}
watchdog: {mode: "off"}
YAML

leader=/service/demo/leader
while sleep 1; do
    "$postgres_bin/psql" -Xq -h "$CHAOS_DIR" -p "$CHAOS_SECOND_PORT" -U postgres -c 'SELECT txid_current()' >/dev/null 2>&1 || continue
    etcdctl --endpoints "$CHAOS_ENDPOINTS" --write-out fields get $leader |
        awk -v name=$leader -v own="\"$CHAOS_REPLICA\"" '/^"CreateRevision"/ {token = $3} /^"Value"/ && $3 == own {print "act", name, token}'
done >>"$CHAOS_REPORT" &
exec patroni patroni.yml
