# Servers of 0.3.0, in RELEASE_BIN, beside upgraded ones: the keys in the store, and each release's rotation of the token.
[ -x "$RELEASE_BIN" ] || fail 'RELEASE_BIN names no program'
readonly DATA=/var/lib/fairlead/server OLD="PATH=$PWD/release:\$PATH"
mkdir release
ln -s "$RELEASE_BIN" release/fairlead
serve() {
    start "$1" 'fairlead server --disable-agent' "${@:2}"
    logs "$1" 'the server is ready'
}
upgrade() {
    stop "$1"
    profile[$1]=''
    serve "$1"
}
have_new_token() {
    ! cmp -s token n1$DATA/server-token || fail 'the token is unchanged'
    cp n1$DATA/server-token token
    for machine in 2 3; do cmp token n$machine$DATA/server-token; done
}
for machine in 1 2 3; do boot $machine; profile[machine]=$OLD; done
serve 1
cp n1$DATA/server-token token
serve 2 --server https://10.0.0.1:6443 --token-file token

step 'with generation 0 in the store, 0.3.0 joins, restarts and restores'
upgrade 2
eventually prints 2 ". $DATA/store.env; etcdctl get --keys-only /fairlead/keys" /fairlead/keys
serve 3 --server https://10.0.0.2:6443 --token-file token
stop 1
serve 1
on 1 ". $DATA/store.env; fairlead snapshot save mixed.db
    install -D -m 600 $DATA/cluster.json by-old/cluster.json; fairlead server --data-dir by-old --restore mixed.db" &>>commands.log
on 2 'fairlead server --data-dir by-new --restore mixed.db --token-file token' &>>commands.log

step 'only 0.3.0 rotates the token beside 0.3.0'
rejects 2 'fairlead token rotate' 'upgrade and start the servers'
on 1 'fairlead token rotate' &>>commands.log
have_new_token

step 'all are upgraded, and one is away during a rotation'
for machine in 1 3; do upgrade $machine; done
eventually prints 2 ". $DATA/store.env; etcdctl get --prefix /fairlead/servers/ | grep -c handover_key" 3
stop 3
rejects 2 'fairlead token rotate --timeout 5s' 'the rotation goes on'
serve 3
eventually on 3 "fairlead secrets-encrypt status | grep 'Rotation: none'"
have_new_token
