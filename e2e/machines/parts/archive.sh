# docs/cluster/archive.md, with a directory: rotations of the CAs in a drill and in a later timeline; damage; a lone backup; encryption.
readonly DATA=/var/lib/fairlead/server
boot 1
profile[1]='export KUBECONFIG=admin.kubeconfig'
on 1 "printf '%s\n' 'archive-to: $PWD/archive' 'token: $(openssl rand -hex 16)' 'disable-agent: true' \
    'etcd-snapshot-retention: 0' 'etcd-arg: [archive-interval=200ms]' >/etc/fairlead/config.yaml"
serve() {
    start 1 'fairlead server'
    logs 1 'the server is ready'
}
# Prints the revision, once the archive has it.
create() {
    on 1 "kubectl create secret generic $1 -o jsonpath={.metadata.resourceVersion}"
    eventually on 1 "fairlead snapshot changes archive --prefix /registry/secrets/default/$1 | grep PUT"
}
restore() {
    rm -r n1$DATA
    on 1 "fairlead server --restore $*" &>restore.log || fail "--restore $*"
    serve
}
serve
cp n1$DATA/admin.kubeconfig .
eventually compgen -G 'archive/*/changes/*.seg'
old=$(ls archive)
first=$(create first)
second=$(create second)
create third >/dev/null
on 1 ". $DATA/store.env; fairlead snapshot save lone.db" &>commands.log
cp -a archive damaged

step "a drill beside the running cluster does not give it its CAs"
boot 2
cp n{1,2}/etc/fairlead/config.yaml
on 2 'fairlead server --restore archive' &>>commands.log
start 2 'fairlead server'
logs 2 'the server is ready'
listed=$(on 2 "kubectl --kubeconfig $DATA/admin.kubeconfig get endpoints,endpointslices -o yaml" 2>>commands.log)
! grep -qw 10.0.0.1 <<<"$listed" || fail 'the Service kubernetes of the drill leads to the running cluster'
on 2 "fairlead certificate rotate-ca; kubectl --kubeconfig $DATA/admin.kubeconfig create secret generic in-the-drill" &>>commands.log
drill=$(ls archive | grep -vx "$old")
eventually on 2 "fairlead snapshot changes archive --timeline $drill --prefix /registry/secrets/default/in-the-drill | grep PUT"
stop 2
stop 1
cp n1$DATA/cluster.json .
restore archive --timeline "$old" --to-revision "$first"
grep -q "ignoring the keys.*$drill" restore.log
cmp {n1$DATA/,}cluster.json
prints 1 'kubectl get secrets -o name' secret/first
rm -r "archive/$drill"

step 'a second restore keeps the CAs of the timeline in between'
on 1 'fairlead certificate rotate-ca' &>>commands.log
cp n1$DATA/{admin.kubeconfig,cluster.json} .
stop 1
cp -a archive gap
restore archive --to-revision "$second"
grep -q "took the keys from the end of timeline.*, which follows $old" restore.log
cmp {n1$DATA/,}cluster.json
prints 1 'kubectl get secrets -o name' 'secret/first secret/second'
stop 1

step 'also with a gap after the rotation, and a damaged cluster.json'
rm "$(printf '%s\n' gap/*/changes/* | grep -v "$old" | tail -n 2 | head -n 1)"
echo damaged >n1$DATA/cluster.json
on 1 "fairlead server --restore gap --to-revision $second" &>restore.log
grep -q 'cannot read the keys at the end of a timeline' restore.log
cmp {n1$DATA/,}cluster.json

step 'damage after the point'
segment=$(for file in "damaged/$old"/changes/*; do ! grep -qa /registry/secrets/default/third <(zstd -dcf "$file") || echo "$file"; done)
printf damage | dd of="$segment" bs=1 seek=100 conv=notrunc status=none
rejects 1 'fairlead server --restore damaged' nearest
restore damaged --to-revision "$first"
grep -q 'cannot read the keys at the end of a timeline' restore.log
prints 1 "kubectl --kubeconfig $DATA/admin.kubeconfig get secrets -o name" secret/first
stop 1

step 'a lone backup'
profile[1]="export KUBECONFIG=$DATA/admin.kubeconfig"
# From here on the archive is a new one, under the key of age's own tests.
echo AGE-SECRET-KEY-1GFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPQ4EGAEX >archive.key
mv archive unencrypted
echo "archive-key-file: $PWD/archive.key" >>n1/etc/fairlead/config.yaml
restore lone.db --to-revision "$first"
prints 1 'kubectl get secrets -o name' secret/first

step 'an encrypted archive, and one of its backups'
export ETCD_ARCHIVE_KEY_FILE=archive.key
fourth=$(create fourth)
unset ETCD_ARCHIVE_KEY_FILE
stop 1
backup=$(compgen -G 'archive/*/backups/*' | tail -n 1)
grep -qa age-encryption.org "$backup"
rejects 1 'fairlead server --restore archive --archive-key-file absent.key' absent.key
restore archive --to-revision "$fourth"
prints 1 'kubectl get secrets -o name' 'secret/first secret/fourth'
stop 1
restore "$backup"
on 1 'kubectl get secret first' >/dev/null

step 'a zstd backup is restored without an uncompressed copy'
head -c 1000000 /dev/zero >zeros
on 1 ". $DATA/store.env; for key in \$(seq 60); do etcdctl put /large/\$key <zeros; done
    fairlead snapshot save --format zstd zstd.db" &>>commands.log
stop 1
on 1 "mkdir small; mount -t tmpfs -o size=100m tmpfs small
    fairlead server --data-dir small/server --restore zstd.db --restore-keys $DATA/cluster.json --archive-to=
    umount small" &>restore.log || fail 'the restore needs more than 100 MB'
