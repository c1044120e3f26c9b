# Ordered creation, scaling down, and a rolling update.
nodes: 1
steps:
- apply:
    apiVersion: apps/v1
    kind: StatefulSet
    metadata: {name: web}
    spec:
      replicas: 2
      serviceName: web
      selector: {matchLabels: {app: web}}
      template:
        metadata: {labels: {app: web}}
        spec:
          terminationGracePeriodSeconds: 1
          containers: [{name: web, image: "web:1"}]
- wait: {kind: StatefulSet, name: web, fields: {status.readyReplicas: 2}}
- patch: {kind: StatefulSet, name: web, merge: {spec: {replicas: 1}}}
- wait: {kind: Pod, count: 1}
- patch: {kind: StatefulSet, name: web, merge: {spec: {template: {metadata: {labels: {version: two}}}}}}
- wait: {kind: Pod, name: web-0, labels: {version: two}, fields: {status.phase: Running}}
