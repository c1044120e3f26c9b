# Creating pods, scaling down, and replacing a deleted pod.
nodes: 1
steps:
- apply:
    apiVersion: apps/v1
    kind: ReplicaSet
    metadata: {name: web}
    spec:
      replicas: 2
      selector: {matchLabels: {app: web}}
      template:
        metadata: {labels: {app: web}}
        spec:
          terminationGracePeriodSeconds: 1
          containers: [{name: web, image: "web:1"}]
- wait: {kind: ReplicaSet, name: web, fields: {status.readyReplicas: 2}}
- patch: {kind: ReplicaSet, name: web, merge: {spec: {replicas: 1}}}
- wait: {kind: Pod, count: 1}
- delete: {kind: Pod, labels: {app: web}}
- wait: {kind: Pod, fields: {metadata.deletionTimestamp: null, status.phase: Running}}
