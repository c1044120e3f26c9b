# Each propagation policy in turn, on a Deployment, its ReplicaSet and its pod. The name is used twice.
steps:
- apply: &first
    apiVersion: apps/v1
    kind: Deployment
    metadata: {name: web}
    spec:
      replicas: 1
      selector: {matchLabels: {app: web}}
      template:
        metadata: {labels: {app: web}}
        spec:
          containers: [{name: web, image: "web:1"}]
- wait: {kind: Pod, count: 1}
- delete: {kind: Deployment, name: web, propagation: Background}
- wait: {kind: Pod, count: 0}
- apply: *first
- wait: {kind: Pod, count: 1}
- delete: {kind: Deployment, name: web, propagation: Orphan}
- wait: {kind: Deployment, count: 0}
- delete: {kind: ReplicaSet, labels: {app: web}, propagation: Foreground}
- wait: {kind: ReplicaSet, count: 0}
# Two steps in quick succession would race with the deployment controller, which is not the subject.
skip: [unobserved]
