# Objects of other kinds than a Deployment, and their policies.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {kind: Widget, plural: widgets}
  versions:
    - name: v1
      served: true
      storage: true
      schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
      subresources: {status: {}, scale: {specReplicasPath: .spec.size, statusReplicasPath: .status.replicas}}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: taken}
data: {owner: hub}
---
apiVersion: v1
kind: Service
metadata: {name: fixed}
spec: {type: NodePort, ports: [{name: a, port: 80, nodePort: 30080}, {name: b, port: 81}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  selector: {matchLabels: {app: db}}
  template: {metadata: {labels: {app: db}}, spec: {containers: [{name: db, image: 'db:1'}]}}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: probe}
spec:
  selector: {matchLabels: {app: probe}}
  template: {metadata: {labels: {app: probe}}, spec: {containers: [{name: probe, image: probe}]}}
---
apiVersion: batch/v1
kind: Job
metadata: {name: once}
spec:
  template: {spec: {restartPolicy: Never, containers: [{name: once, image: once, command: ['true']}]}}
---
apiVersion: federation.fairlead.io/v1alpha1
kind: PlacementPolicy
metadata: {name: kinds}
spec:
  resources:
    - {apiVersion: example.com/v1, kind: Widget}
    - {apiVersion: v1, kind: ConfigMap, name: taken}
    - {apiVersion: v1, kind: Service, name: fixed}
    - {apiVersion: apps/v1, kind: DaemonSet}
    - {apiVersion: batch/v1, kind: Job}
  replicas: {mode: Weighted}
---
apiVersion: federation.fairlead.io/v1alpha1
kind: PlacementPolicy
metadata: {name: db}
spec:
  resources: [{apiVersion: apps/v1, kind: StatefulSet}]
  replicas: {autoscaled: true}
  keepOnDelete: true
