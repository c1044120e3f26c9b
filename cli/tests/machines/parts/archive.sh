# docs/cluster-archive.md, with a directory: a point before a rotation of the CAs in a later timeline; damage; a lone backup.
readonly DATA=/var/lib/fairlead/server
boot 1
profile[1]='export KUBECONFIG=admin.kubeconfig'
on 1 "printf '%s\n' 'archive-to: $PWD/archive' 'token: $(openssl rand -hex 16)' 'disable-agent: true' 'secrets-encryption: true' \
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
    on 1 "fairlead server --restore $*" &>restore.log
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
stop 1
cp -a archive damaged

step 'a lone backup'
restore lone.db --to-revision "$first"
prints 1 'kubectl get secrets -o name' secret/first

step 'a second restore keeps the CAs of the timeline in between'
on 1 'fairlead certificate rotate-ca' &>>commands.log
cp n1$DATA/{admin.kubeconfig,cluster.json} .
stop 1
cp -a archive gap
rejects 1 'fairlead server --restore archive' --timeline
restore archive --to-revision "$second"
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
segment=$(grep -la /registry/secrets/default/third "damaged/$old"/changes/*)
printf damage | dd of="$segment" bs=1 seek=100 conv=notrunc status=none
rejects 1 'fairlead server --restore damaged' nearest
restore damaged --to-revision "$first"
grep -q 'cannot read the keys at the end of a timeline' restore.log
prints 1 "kubectl --kubeconfig $DATA/admin.kubeconfig get secrets -o name" secret/first
