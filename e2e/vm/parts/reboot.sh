# At a reboot, pods stop while they still have their network and volumes, nothing hangs, and all comes back.
cluster
step 'a reboot'
peer=$(kubectl get pods -l app=web --field-selector spec.nodeName=n2 -o 'jsonpath={.items[0].status.podIP}')
kubectl create --validate=false -f - >/dev/null <<END
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
END
IMAGE=$PLAIN_IMAGE pod graceful n1 "volumeMounts: [{name: data, mountPath: /data}],
    command: [busybox, sh, -c, 'trap \"sleep 2; wget -qO /data/farewell http://$peer; exit\" TERM; while sleep 1; do :; done']" \
    'volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]'
eventually is_ready pod/graceful
started=$SECONDS
on 1 'systemd-run -q --on-active=1 --timer-property=AccuracySec=1 systemctl reboot'
await_power_off 1
step "the shutdown took $((SECONDS - started)) s"
! grep -a 'Waiting for process' console1.log || fail 'processes have delayed the shutdown'
((SECONDS - started < 90)) || fail "the shutdown has met systemd's time-out"
boot 1
eventually pods_are_connected
eventually prints web- inside graceful 'cut -c-4 /data/farewell'
