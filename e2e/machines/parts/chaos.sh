# docs/chaos/your-store.md: three members of etcd with mutual TLS pass under faults, and ours fail with a planted bug.
. "$TESTS/chaos.sh"
start_all() {
    for machine in 1 2 3; do start_member $machine; done
    for machine in 1 2 3; do logs $machine 'ready to serve client requests'; done
}

command -v etcd >/dev/null || fail 'there is no etcd'
for machine in 1 2 3; do boot $machine; done
on 1 "$(manual store/production.md 'certs init')" >/dev/null
for machine in 1 2 3; do
    on $machine "$(manual store/production.md 'certs member'); cp ca.crt \$NAME.crt \$NAME.key /etc/fairlead" >/dev/null
    on $machine "$(manual store/production.md 'cat >')"
done

step 'etcd, while its leader is killed, paused and cut off'
STORE_COMMAND='exec etcd --config-file /etc/fairlead/store.yml'
start_all
judge_store
for machine in 1 2 3; do kill_member $machine; rm -r "n$machine/var/lib/fairlead"; done

step 'members whose watches drop every hundredth revision'
STORE_COMMAND="export FAIRLEAD_PLANTED=M-05"$'\n'$(manual store/production.md 'fairlead store')
start_all
if grep -q M-05 n1.log; then
    run_chaos 1 --for=30s
    grep -q 'I-23 .* invalid' chaos.log || fail "no missing event was reported: $(cat chaos.log)"
else
    echo 'skipped: the planted bug, because this is a release build'
fi
