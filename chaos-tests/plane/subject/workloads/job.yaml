# A suspended Job is resumed and runs two pods, one after the other.
nodes: 1
# A Job that the controller never saw suspended rightly has no `Suspended` condition.
skip: ["unobserved:1"]
steps:
- apply:
    apiVersion: batch/v1
    kind: Job
    metadata: {name: work}
    spec:
      suspend: true
      completions: 2
      parallelism: 1
      template:
        metadata: {annotations: {fake.fairlead.io/exit-after: 200ms}}
        spec:
          restartPolicy: Never
          containers: [{name: work, image: "work:1"}]
- wait: {kind: Job, name: work, fields: {"status.conditions[Suspended].status": "True"}}
- patch: {kind: Job, name: work, merge: {spec: {suspend: false}}}
- wait: {kind: Job, name: work, fields: {"status.conditions[Complete].status": "True"}}
