# A server and a hub of 0.3.0 open whole: rotated keys, the journal, retained logs, and the objects of federation and log shipping.
. "$TESTS/released.sh"
readonly FIXTURE=$TESTS/../fixtures/c4f97095/servers
is_unchanged() { served >served.txt && diff "$FIXTURE.txt" served.txt; }

step 'the directories'
tar -xzf "$FIXTURE.tar.gz"
start_both
eventually is_unchanged

step 'the member still follows its hub'
# Its credentials last a year, so it gets new ones.
on 2 'fairlead federation token east' >token
on 1 'fairlead federation join --token-file token &>join.log &'
on 2 'kubectl label secret placed after=upgrade' >/dev/null
eventually prints 1 'kubectl get secrets -l after=upgrade -o name' secret/placed

step 'the backup, on an empty disk'
for machine in 1 2; do stop $machine; done
rm -r n1/var/lib/fairlead
on 1 "$(manual runbooks/restore-cluster.md --restore-keys)" 2>restore.log
start 1 'fairlead server --disable-agent'
logs 1 'the server is ready'
prints 1 'kubectl get secret precious -o jsonpath={.data.key} | base64 -d' value
