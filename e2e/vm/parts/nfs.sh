# docs/cluster/volumes.md: pods on n1 use an export of n2. One stays, so that later parts restart n1 with NFS mounted.
cluster
step 'NFS'
on 2 'mkdir -p /srv/share/part
    echo "/srv/share 10.0.0.1(rw,no_root_squash,no_subtree_check)" >/etc/exports
    systemctl start nfs-server'
share='volumes: [{name: share, nfs: {server: 10.0.0.2, path: /srv/share}}]'
pod writer n1 'volumeMounts: [{name: share, mountPath: /share}]' "$share"
pod reader n1 'volumeMounts: [{name: share, mountPath: /part, subPath: part, readOnly: true}]' "$share"
for name in writer reader; do eventually is_ready pod/$name; done
inside writer 'echo shared >/share/part/file'
prints shared inside reader 'cat /part/file; touch /part/other 2>&1 | grep -q Read-only'
uid=$(field pod/writer '{.metadata.uid}')
kubectl delete pod writer --timeout=${PATIENCE}s >/dev/null
eventually on 1 "! grep $uid /proc/mounts"
prints shared on 2 'cat /srv/share/part/file'
