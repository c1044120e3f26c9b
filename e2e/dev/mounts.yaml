# Mounts inside a ConfigMap volume, a subPath of a projected Secret, a variable that is not UTF-8, and a claim with mount options.
{apiVersion: v1, kind: ConfigMap, metadata: {name: settings}, data: {value: first}}
---
{apiVersion: v1, kind: Secret, metadata: {name: key}, stringData: {value: first}}
---
{apiVersion: v1, kind: Secret, metadata: {name: fixed}, data: {value: Zml4ZWQ=, bytes: Yf/+eg==}}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: saved}
spec:
  accessModes: [ReadWriteOnce]
  capacity: {storage: 1Mi}
  storageClassName: saved
  persistentVolumeReclaimPolicy: Delete
  claimRef: {namespace: default, name: saved, uid: of-another-cluster}
  mountOptions: [ro, noexec, discard]
  local: {path: DISK}
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: absent, operator: DoesNotExist}]}]}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: saved, annotations: {pv.kubernetes.io/bind-completed: 'yes'}}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}, storageClassName: saved, volumeName: saved}
---
apiVersion: v1
kind: Pod
metadata: {name: mounts}
spec:
  volumes:
  - name: settings
    configMap: {name: settings, items: [{key: value, path: top}, {key: value, path: sub/a}, {key: value, path: covered/a}]}
  - {name: key, projected: {sources: [{secret: {name: key, items: [{key: value, path: sub/a}]}}]}}
  - {name: fixed, secret: {secretName: fixed}}
  - {name: saved, persistentVolumeClaim: {claimName: saved}}
  containers:
  - name: main
    image: localhost:1/busybox:1
    command: [sleep, '3600']
    env: [{name: BYTES, valueFrom: {secretKeyRef: {name: fixed, key: bytes}}}]
    volumeMounts:
    - {name: settings, mountPath: /app}
    - {name: fixed, mountPath: /app/covered}
    - {name: fixed, mountPath: /app/sub/tls}
    - {name: fixed, mountPath: /app/top, subPath: value}
    - {name: fixed, mountPath: /app/sub/b, subPath: value}
    - {name: key, mountPath: /whole}
    - {name: key, mountPath: /part, subPath: sub}
    - {name: saved, mountPath: /saved}
