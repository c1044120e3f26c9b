# docs/store/production.md, backup.md and membership.md: three members with mutual TLS, a backup, a replaced member and a restore.
get() { eventually prints "$1" "ETCDCTL_ENDPOINTS=https://\$IP:2379 etcdctl get --print-value-only $2" "$3"; }

step 'three members with mutual TLS'
configure_members
start_members
eventually on 1 "$(manual store/production.md 'put greeting')"
version() { on 1 "curl -fs --cacert ca.crt ${2:+--cert $2.crt --key $2.key} https://10.0.0.2:$1/version" >/dev/null; }
version 2379 admin && version 2380 n1 || fail 'a valid certificate is rejected'
! version 2379 && ! version 2380 admin || fail 'a client is admitted without the right certificate'

step 'a backup'
get 1 greeting hello
on 1 "$(manual store/backup.md 'snapshot save'); $(manual store/backup.md 'snapshot status'); etcdctl put later 1" &>backup.log

step 'a replaced member'
old=$(on 1 'etcdctl member list | grep n3')
power_off 3
rm -r n3/var/lib/fairlead
eventually on 1 'ETCDCTL_ENDPOINTS=https://10.0.0.1:2379,https://10.0.0.2:2379 etcdctl endpoint health'
on 1 "$(manual store/membership.md 'member replace')" &>replace.log &
replacing=$!
eventually test -s member.env
boot 3
on 3 'mv member.env /etc/fairlead'
start 3 "$(manual store/membership.md '. /etc/fairlead/member.env')"
logs 3 'ready to serve client requests'
wait $replacing
get 3 later 1
prints 3 'ETCDCTL_ENDPOINTS=https://$IP:2379 etcdctl member list | cut -d, -f3,6 | sort' 'n1, false n2, false n3, false'
[ "$(on 3 'ETCDCTL_ENDPOINTS=https://$IP:2379 etcdctl member list | grep n3')" != "$old" ]

step 'a restore'
for machine in 1 2 3; do signal TERM $machine; done
for machine in 1 2 3; do exits_with $machine 143; done
for machine in 1 2 3; do on $machine "$(manual runbooks/restore-store.md 'restore backup.db')" &>>backup.log; done
start_members
for machine in 1 2 3; do get $machine greeting hello; get $machine later ''; done
