# docs/cluster/archive.md, with SeaweedFS: a namespace is deleted, all servers' disks are lost, and the cluster returns to the second before.
readonly PAGE=cluster/archive.md DATA=/var/lib/fairlead/server ARCHIVE=s3://backups/prod JOIN='fairlead server --server'
export S3_ENDPOINT=http://10.0.0.254:18760 AWS_EC2_METADATA_DISABLED=true MOMENT=''
# Not exported, so that a process has them only from the configuration file.
readonly ID=id-of-the-key SECRET=secret-of-the-key
readonly KEY="S3_ACCESS_KEY=$ID S3_SECRET_KEY=$SECRET"
CLIENT="$KEY; $(manual $PAGE 'snapshot ls' | grep ^export) AWS_ALLOW_HTTP=true"
RESTORE=$(manual runbooks/restore-cluster.md --to-time)
encoded=$(printf only-in-a-secret | base64)

# The operator works on the agent n4, which survives.
operator() { on 4 "$CLIENT; $1"; }
configure() { on "$1" "$KEY; $(manual $PAGE etcd-s3:)"$'\n''echo "etcd-s3-insecure: true" >/etc/fairlead/config.yaml'; }
join_servers() {
    TOKEN=$(cat server-token)
    for machine in 2 3; do start_node $machine "$(manual cluster/setup.md "$JOIN")"; done
    for machine in 2 3; do logs $machine 'the server is ready'; done
    eventually prints 4 "$READY_NODES" 'n1 n2 n3 n4'
}
run_on_agent() {
    eventually on 4 "kubectl get -n $1 serviceaccount default"
    on 4 "kubectl run -n $1 $2 --image=\$IMAGE --overrides='{\"spec\": {\"nodeName\": \"n4\", \"tolerations\": [{\"operator\": \"Exists\"}]}}'" >/dev/null
    eventually prints 4 "kubectl logs -n $1 $2" "$2"
}
# The process ID of the pod's server on n4.
process() { on 4 "grep -lsxz HOSTNAME=$1 /proc/[0-9]*/environ | cut -d/ -f3 || true"; }
has_stopped() { [ -z "$(process "$1")" ]; }
timelines() { operator "fairlead snapshot ls $ARCHIVE" | grep -o 'timeline-[0-9a-f-]*' | sort -u; }
has_timelines() { [ "$(timelines | wc -l)" = "$1" ]; }
is_archived() { operator "fairlead snapshot changes $ARCHIVE --prefix /registry/configmaps/default/$1 --timeline $2" | grep PUT; }
revision() { on 4 'kubectl get --raw /api/v1/namespaces/default/configmaps' | python3 -c 'import json, sys; print(json.load(sys.stdin)["metadata"]["resourceVersion"])'; }
# download PREFIX DIRECTORY: with another client than ours.
download() {
    local get=(curl -fsS --aws-sigv4 aws:amz:us-east-1:s3 --user "$ID:$SECRET") key
    "${get[@]}" "$S3_ENDPOINT/backups" >listing.xml
    grep -q '<IsTruncated>false' listing.xml
    for key in $(grep -oP "(?<=<Key>)$1[^<]*" listing.xml); do "${get[@]}" --create-dirs -o "$2/$key" "$S3_ENDPOINT/backups/$key"; done
}

AWS_ACCESS_KEY_ID=$ID AWS_SECRET_ACCESS_KEY=$SECRET "$TESTS/../suites/seaweedfs.sh" "$PWD/weed" "${S3_ENDPOINT#*//}" backups &>weed.out &
eventually test -e weed/ready
build_image
for machine in 1 2 3 4; do boot $machine; done
for machine in 1 2 3; do configure $machine; done
start_node 1 'fairlead server'
logs 1 'the server is ready'
on 1 "$(manual $PAGE 'cp /var'); cp $DATA/{admin.kubeconfig,agent-token} .; cp server-token first-token"
start_node 4 'fairlead agent --server https://10.0.0.1:6443 --token-file agent-token'
profile[4]='export KUBECONFIG=admin.kubeconfig'
join_servers

step 'only the store has the credentials'
prints 1 "grep -lsa '[s]${SECRET#s}' /proc/[0-9]*/{environ,cmdline} || true" "/proc/$(component 1 store)/environ"
on 4 'kubectl create namespace shop; kubectl create -n shop secret generic precious --from-literal=value=only-in-a-secret' >/dev/null
run_on_agent default survivor
run_on_agent shop till
survivor=$(process survivor)
[ -n "$survivor" ]
on 4 'kubectl create token default >account-token'

step "a server's own settings"
eventually on 1 "$(manual $PAGE 'snapshot status' | grep ^fairlead)"
grep -q "using this server's settings" attempt.out

step 'single backups in the bucket'
on 1 "$CLIENT; . $DATA/store.env; fairlead snapshot save s3://backups/single/one.db" &>>commands.log
operator 'fairlead snapshot status s3://backups/single/one.db; fairlead snapshot ls s3://backups/single | grep one.db
    fairlead snapshot restore s3://backups/single/one.db --data-dir single-store' &>>commands.log
[ -s single-store/member/IDENTITY ]
on 2 'fairlead server --data-dir single-server --restore s3://backups/single/one.db --token-file server-token' &>>commands.log
cmp single-server/cluster.json n1$DATA/cluster.json

step 'the mistake, and what follows it'
on 4 'kubectl create -n shop configmap last-order --from-literal=value=only-in-a-configmap' >/dev/null
# The moment is a whole second, and so up to two before the deletion.
sleep 2
on 4 'kubectl delete namespace shop' >/dev/null
eventually has_stopped till
run_on_agent default younger
on 1 "fairlead secrets-encrypt rotate-keys; fairlead token rotate; $(manual $PAGE 'cp /var')" &>>commands.log
seen=$(on 4 'kubectl create configmap later -o jsonpath={.metadata.resourceVersion}')
old=$(timelines)
eventually is_archived later "$old"

step 'all three disks are lost'
sha256sum n1$DATA/cluster.json >keys.sum
for machine in 1 2 3; do power_off $machine; done
rm -r n[123] single-*
for machine in 1 2 3; do boot $machine; configure $machine; done
on 4 "$CLIENT; $(manual $PAGE 'snapshot ls')" &>>commands.log
operator "$(manual runbooks/restore-cluster.md 'snapshot changes')" >changes.txt
tail -n 1 changes.txt | grep -q DELETE
# The first PUT has created the namespace.
marked=$(awk '$3 == "PUT" && ++count == 2 { print $1 }' changes.txt)
MOMENT=$(date -u -d "@$(($(date -d "${marked:?}" +%s) - 1))" +%FT%TZ)
download "prod/$old/" before

step 'bad input changes nothing'
changes_nothing() {
    rejects 1 "$@"
    cat rejected.out >>commands.log
    prints 1 "find $DATA -mindepth 1" ''
}
changes_nothing "$RESTORE --etcd-s3-secret-key wrong-$SECRET" 'wrong credentials'
grep -q 'wrong credentials.*etcd-s3-' rejected.out
changes_nothing "MOMENT=teatime; $RESTORE" teatime
changes_nothing "MOMENT=2020-01-01T00:00:00Z; $RESTORE" nearest
changes_nothing "${RESTORE/--token-file server-token/}" 'give --token-file'
changes_nothing "${RESTORE/--token-file server-token/--token not-the-token-of-this-cluster}" 'does not decrypt'
changes_nothing "${RESTORE/server-token/first-token}" 'rotated after that point'
changes_nothing "NOTIFY_SOCKET=/absent $RESTORE" 'cannot run in a systemd service'

step 'the old token does not open the generation that has replaced it'
handed=$(operator "fairlead snapshot changes $ARCHIVE --prefix /fairlead/handover" | awk 'NR == 1 { print $2 }')
operator "fairlead snapshot extract $ARCHIVE handed.db --to-revision $handed" &>>commands.log
changes_nothing 'fairlead server --etcd-s3=false --restore handed.db --token-file first-token' 'does not decrypt'

step "back to $MOMENT, with the command pasted twice"
for _ in 1 2; do on 1 "$RESTORE" &>>commands.log; done
sha256sum --quiet --check keys.sum
start_node 1 'fairlead server'
logs 1 'the server is ready'
rejects 1 "$RESTORE" 'is in use'
prints 4 'kubectl get namespace shop -o jsonpath={.status.phase}' Active
prints 4 'kubectl get -n shop secret/precious configmap/last-order -o jsonpath={..data.value}' "$encoded only-in-a-configmap"
rejects 4 'kubectl get configmap later' NotFound
on 4 "curl -fsS --cacert n1$DATA/pki/ca.crt -H 'Authorization: Bearer $(cat account-token)' https://10.0.0.1:6443/api" >/dev/null

step 'the agent and a watcher follow'
watch() { on 4 "kubectl get --raw '/api/v1/namespaces/default/configmaps?watch=1&timeoutSeconds=2&resourceVersion=$1'"; }
watch "$seen" | grep '"code":410' >/dev/null
listed=$(revision)
((listed > seen))
on 4 'kubectl create configmap afterwards' >/dev/null
watch "$listed" | grep '"ADDED".*"afterwards"' >/dev/null
eventually has_stopped younger
eventually prints 4 'kubectl exec -n shop till -- busybox hostname' till
eventually prints 4 'kubectl logs survivor' survivor
[ "$(process survivor)" = "$survivor" ]

step 'three servers again, on a new timeline'
on 4 "$(manual runbooks/restore-cluster.md 'delete node')" >/dev/null
join_servers
eventually prints 2 'fairlead secrets-encrypt status' 'Encryption: enabled Active key: key-2 Secrets not under it: 0 Rotation: none'
eventually has_timelines 2
new=$(timelines | grep -vx "$old")
eventually is_archived afterwards "$new"
operator "fairlead snapshot status $ARCHIVE" &>>commands.log
download '' after
diff -r {before,after}/"prod/$old"

step 'a server with a wrong key reports it'
prints 4 "$(manual $PAGE ArchiveFailing | grep ^kubectl) -o name" ''
stop 3
start_node 3 'fairlead server' --etcd-s3-secret-key=wrong
logs 3 'the archive is failing'
eventually prints 4 "$(manual $PAGE ArchiveFailing | grep ^kubectl) -o jsonpath={..involvedObject.name}" n3

step 'the revision never goes back in repeated restores'
seen=$(revision)
for machine in 2 3; do stop $machine; done
restore_again() {
    stop 1
    on 1 "$1" &>>commands.log
    start_node 1 'fairlead server'
    logs 1 'the server is ready'
    listed=$(revision)
    ((listed > seen)) || fail "$1: the revision went from $seen to $listed"
    seen=$listed
}
restore_again "MOMENT='$(date -u -d "$MOMENT" '+%F %T UTC')'; $RESTORE --timeline $old"
restore_again "$RESTORE --timeline $old"
restore_again 'fairlead server --restore s3://backups/single/one.db'
restore_again "fairlead server --restore $(printf '%s\n' after/prod/"$old"/backups/* | tail -n 1)"

step 'the bucket and the logs reveal nothing'
# A search of the compressed files would find nothing.
for file in after/prod/*/backups/*; do zstd -dcq "$file" >"$file.plain"; done
for file in after/prod/*/changes/*; do
    # A segment's frame lies between its header and its checksum. An empty segment has none.
    frame=$(LC_ALL=C grep -obUaP '\x28\xb5\x2f\xfd' "$file" | awk -F: 'NR == 1 { print $1 }') || continue
    [ -z "$frame" ] || tail -c "+$((frame + 1))" "$file" | head -c -4 | zstd -dcq >"$file.plain"
done
for part in "prod/$old/changes" "prod/$new/backups"; do grep -rqa only-in-a-configmap "after/$part"; done
{
    printf '%s\n' only-in-a-secret "$encoded" 'PRIVATE KEY' "$SECRET" "$ID"
    cut -d. -f4 first-token server-token
    grep -oP '(?<="secret":")[^"]+' n1$DATA/pki/encryption-config.json
} >secrets.txt
! grep -rlaFf secrets.txt after ./*.log ./*.earlier n[123]$DATA/logs || fail 'these files reveal a secret'
[ -z "$(grep -rlsaF -D skip "$SECRET" n[123]/var/lib/fairlead)" ]
