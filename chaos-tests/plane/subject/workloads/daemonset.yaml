# A pod on each node, then a rolling update.
nodes: 2
# A template that the controller never saw rightly has no ControllerRevision.
skip: ["unobserved:1"]
steps:
- apply:
    apiVersion: apps/v1
    kind: DaemonSet
    metadata: {name: web}
    spec:
      selector: {matchLabels: {app: web}}
      template:
        metadata: {labels: {app: web}}
        spec:
          terminationGracePeriodSeconds: 1
          containers: [{name: web, image: "web:1"}]
- wait: {kind: DaemonSet, name: web, fields: {status.numberReady: 2}}
- patch: {kind: DaemonSet, name: web, merge: {spec: {template: {metadata: {labels: {version: two}}}}}}
- wait: {kind: Pod, labels: {version: two}, fields: {status.phase: Running}, count: 2}
