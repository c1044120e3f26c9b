# A rolling update, then scaling down.
nodes: 1
# A template that the controller never saw rightly has no ReplicaSet.
skip: ["unobserved:1"]
ignore:
# These record the replica count at the time when an old ReplicaSet was last scaled.
- {kind: ReplicaSet, field: metadata.annotations.deployment.kubernetes.io/desired-replicas}
- {kind: ReplicaSet, field: metadata.annotations.deployment.kubernetes.io/max-replicas}
steps:
- apply:
    apiVersion: apps/v1
    kind: Deployment
    metadata: {name: web}
    spec:
      replicas: 2
      selector: {matchLabels: {app: web}}
      template:
        metadata: {labels: {app: web}}
        spec:
          terminationGracePeriodSeconds: 1
          containers: [{name: web, image: "web:1"}]
- wait: {kind: Deployment, name: web, fields: {status.availableReplicas: 2}}
- patch: {kind: Deployment, name: web, merge: {spec: {template: {metadata: {labels: {version: two}}}}}}
- wait: {kind: Pod, labels: {version: two}, fields: {status.phase: Running}, count: 2}
- wait: {kind: Pod, count: 2}
- patch: {kind: Deployment, name: web, merge: {spec: {replicas: 1}}}
- wait: {kind: Pod, count: 1}
