# An application whose pods serve their names, and its policy.
apiVersion: v1
kind: ConfigMap
metadata: {name: web}
data: {GREETING: hello}
---
apiVersion: v1
kind: Secret
metadata: {name: web}
stringData: {PASSWORD: secret}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: web}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 9
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      serviceAccountName: web
      containers:
        - name: web
          image: localhost:1/busybox:1
          command: [sh, -c, 'echo $GREETING $HOSTNAME >/var/index.html && exec httpd -f -p 8080 -h /var']
          envFrom: [{configMapRef: {name: web}}, {secretRef: {name: web}}]
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {selector: {app: web}, ports: [{port: 80, targetPort: 8080}]}
---
apiVersion: federation.fairlead.io/v1alpha1
kind: PlacementPolicy
metadata: {name: web}
spec:
  resources:
    - {apiVersion: apps/v1, kind: Deployment, name: web}
    - {apiVersion: v1, kind: Service, name: web}
    - {apiVersion: multicluster.x-k8s.io/v1beta1, kind: ServiceExport}
  replicas: {mode: Weighted}
  failover: {}
