# The application of `server-power-loss`: a web server on every node, behind a Service and an Ingress, and a client's pod.
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web, namespace: default}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
        - name: web
          image: fairlead.local/busybox:1
          command: [/busybox, sh, -c, "echo web >/index.html; exec /busybox httpd -f -h /"]
---
apiVersion: v1
kind: Service
metadata: {name: web, namespace: default}
spec: {clusterIP: 10.43.0.80, selector: {app: web}, ports: [{name: http, port: 80}, {name: tcp, port: 81}, {name: udp, port: 81, protocol: UDP}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web, namespace: default}
spec:
  rules:
    - host: web.test
      http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}
---
apiVersion: v1
kind: Pod
metadata: {name: client, namespace: default}
spec:
  nodeName: n2
  containers: [{name: client, image: "fairlead.local/busybox:1", command: [/busybox, sleep, "999998"]}]
