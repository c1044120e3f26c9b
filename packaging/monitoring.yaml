# node-exporter on every node, with the mounts and namespaces that it needs, and a Prometheus that scrapes the whole cluster.
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: node-exporter}
spec:
  selector: {matchLabels: {app: node-exporter}}
  template:
    metadata: {labels: {app: node-exporter}}
    spec:
      hostNetwork: true
      hostPID: true
      securityContext: {runAsUser: 65534}
      volumes: [{name: proc, hostPath: {path: /proc}}, {name: sys, hostPath: {path: /sys}}, {name: root, hostPath: {path: /}}]
      containers:
      - name: node-exporter
        image: localhost:1/prometheus-node-exporter:1
        args: [--path.procfs=/host/proc, --path.sysfs=/host/sys, --path.rootfs=/host/root]
        ports: [{name: node-exporter, containerPort: 9100}]
        volumeMounts:
        - {name: proc, mountPath: /host/proc, readOnly: true}
        - {name: sys, mountPath: /host/sys, readOnly: true}
        - {name: root, mountPath: /host/root, readOnly: true, mountPropagation: HostToContainer}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: prometheus}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: prometheus}
rules:
- {apiGroups: [''], resources: [nodes, pods], verbs: [list, watch]}
- {apiGroups: [''], resources: [nodes/metrics], verbs: [get]}
- {nonResourceURLs: [/metrics], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: prometheus}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: prometheus}
subjects: [{kind: ServiceAccount, namespace: default, name: prometheus}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: prometheus}
data:
  prometheus.yml: |
    global: {scrape_interval: 5s}
    scrape_configs:
    - job_name: node-exporter
      kubernetes_sd_configs: [{role: pod, selectors: [{role: pod, label: app=node-exporter}]}]
    - job_name: nodes
      scheme: https
      authorization: &token {credentials_file: /var/run/secrets/kubernetes.io/serviceaccount/token}
      tls_config: {insecure_skip_verify: true}
      kubernetes_sd_configs: [{role: node}]
    - job_name: cadvisor
      scheme: https
      metrics_path: /metrics/cadvisor
      authorization: *token
      tls_config: {insecure_skip_verify: true}
      kubernetes_sd_configs: [{role: node}]
    - job_name: apiserver
      scheme: https
      authorization: *token
      tls_config: {ca_file: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt}
      static_configs: [{targets: ['10.0.0.1:6443']}]
    - job_name: controllers-and-scheduler
      scheme: https
      authorization: *token
      tls_config: {insecure_skip_verify: true}
      static_configs: [{targets: ['10.0.0.1:10257', '10.0.0.1:10259']}]
    - job_name: fairlead
      static_configs: [{targets: ['10.0.0.1:2381']}]
---
apiVersion: v1
kind: Pod
metadata: {name: prometheus, labels: {app: prometheus}}
spec:
  nodeSelector: {kubernetes.io/hostname: n1}
  serviceAccountName: prometheus
  securityContext: {runAsUser: 65534}
  volumes: [{name: config, configMap: {name: prometheus}}, {name: data, emptyDir: {}}]
  containers:
  - name: prometheus
    image: localhost:1/prometheus:1
    args: [--config.file=/config/prometheus.yml, --storage.tsdb.path=/data]
    volumeMounts: [{name: config, mountPath: /config}, {name: data, mountPath: /data}]
---
apiVersion: v1
kind: Service
metadata: {name: prometheus-server}
spec: {selector: {app: prometheus}, ports: [{port: 80, targetPort: 9090}]}
