# docs/chaos/your-store.md on the three members of docs/store/production.md. Defines functions for the parts.
#
# The members run on machines 1 to 3, and STORE_COMMAND starts one. The client runs on the bridge, where no fault reaches it.
CHAOS_ACCESS=(--endpoints=https://10.0.0.1:2379,https://10.0.0.2:2379,https://10.0.0.3:2379
    --cacert=ca.crt --cert=admin.crt --key=admin.key)

start_member() { start "$1" "$STORE_COMMAND"; }
kill_member() { signal KILL "$1"; eventually test -s "n$1.status"; }
pause_member() { signal STOP "$1"; }
cut_member() { on "$1" "nft 'table ip chaos { chain cut { type filter hook input priority 0; tcp dport 2380 drop; tcp sport 2380 drop; }; }'"; }
rejoin_member() { on "$1" 'nft delete table ip chaos'; }

# nsenter stops when its child does, and has to continue too in order to report the child's exit.
resume_member() {
    signal CONT "$1"
    kill -CONT $(grep -lszx "${init[$1]}" /proc/[0-9]*/cmdline | cut -d/ -f3) 2>/dev/null || true
}

restore_members() {
    local machine token=restored-$EPOCHSECONDS
    for machine in 1 2 3; do kill_member $machine; done
    for machine in 1 2 3; do on $machine "$(manual runbooks/restore-store.md 'restore backup.db' | sed "s/restored-1/$token/")"; done
    for machine in 1 2 3; do start_member $machine; done
}

# run_chaos STATUS FLAG...: the run must exit with that status and leave no key. Its output is in chaos.log.
# A fault calls a function of this file as `bash fault.sh FUNCTION`, which passes it the number of the target's machine.
run_chaos() {
    local expected=$1 status=0 left
    shift
    { declare -p init profile PATIENCE STORE_COMMAND; declare -f; echo 'set -eo pipefail; "$1" "${CHAOS_NAME#n}"'; } >fault.sh
    fairlead chaos run "${CHAOS_ACCESS[@]}" --out=. --recovery-timeout="${PATIENCE}s" "$@" &>chaos.log || status=$?
    [ $status = "$expected" ] || fail "chaos run has exited with status $status, not $expected: $(cat chaos.log)"
    left=$(etcdctl "${CHAOS_ACCESS[@]}" get --prefix --keys-only /fairlead-chaos/)
    [ -z "$left" ] || fail "chaos run has left keys: $left"
}

# Requires a pass while the leader is killed, paused and cut off from its peers. All members run afterwards.
judge_store() {
    cat >faults.yaml <<'END'
faults:
- {name: kill, target: leader, for: 8s, start: bash fault.sh kill_member, end: bash fault.sh start_member}
- {name: pause, target: leader, for: 8s, start: bash fault.sh pause_member, end: bash fault.sh resume_member}
- {name: cut off, target: leader, for: 8s, start: bash fault.sh cut_member, end: bash fault.sh rejoin_member}
END
    run_chaos 0 --faults=faults.yaml
    (($(grep -c 'the leader is' chaos.log) >= 4)) || fail "a fault has not deposed the leader: $(cat chaos.log)"
}

# Requires lost writes to be reported when a backup from the run's first seconds is restored as docs/store/backup.md says.
judge_restore() {
    cat >faults.yaml <<END
faults:
- {name: backup, may-go-unnoticed: true, start: "fairlead snapshot save backup.db --overwrite ${CHAOS_ACCESS[*]}"}
- {name: restore, timeout: ${PATIENCE}s, start: bash fault.sh restore_members}
END
    run_chaos 1 --faults=faults.yaml
    grep -q 'I-04 .* invalid' chaos.log || fail "no lost write was reported: $(cat chaos.log)"
}
