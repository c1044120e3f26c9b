# Writes servers.tar.gz and servers.txt for e2e/fixtures. Run it on a release's binary, with FAIRLEAD_KEEP=1.
. "$TESTS/released.sh"
start_both

step 'a Secret, the log of a deleted pod, and a destination'
eventually on 1 'kubectl run gone --image=$IMAGE'
eventually prints 1 'fairlead logs pod/gone -o raw' gone
on 1 'kubectl delete pod gone; kubectl create secret generic precious --from-literal=key=value; kubectl apply -f -' <<END
apiVersion: logs.fairlead.io/v1alpha1
kind: LogDestination
metadata: {name: loki}
spec: {type: Loki, url: "http://127.0.0.1:1"}
END

step 'rotations'
on 1 'fairlead secrets-encrypt rotate-keys; fairlead token rotate; fairlead certificate rotate-ca; fairlead certificate rotate-ca --finish'

step 'a member with work'
eventually on 2 'fairlead federation token east >token'
on 1 'fairlead federation join --token-file token &>join.log &'
on 2 'kubectl create secret generic placed --from-literal=key=value; kubectl apply -f -' <<END
apiVersion: federation.fairlead.io/v1alpha1
kind: PlacementPolicy
metadata: {name: placed}
spec:
  resources: [{apiVersion: v1, kind: Secret, name: placed}]
END
eventually on 1 'kubectl get secret placed'

served >servers.txt
on 1 "$(manual cluster/setup.md 'snapshot save')"
for machine in 1 2; do stop $machine; done
# Logs of components and of RocksDB describe the machine.
grep -LF '"gone"' n1/var/lib/kubelet/retained-logs/streams/*/metadata | xargs -r dirname | xargs -r rm -r
tar --sparse --exclude='LOG*' --exclude='server/logs' --exclude='server/backups' -czf servers.tar.gz \
    n[12]/var/lib/fairlead n1/var/lib/kubelet/retained-logs backup.db cluster.json
