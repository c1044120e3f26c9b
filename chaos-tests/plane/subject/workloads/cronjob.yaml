# A run is due every second, but the first Job never finishes and forbids a second. Then the CronJob is suspended and deleted.
# Whether a due run starts rightly depends on whether the controller has seen the suspension.
skip: [unobserved]
steps:
- apply:
    apiVersion: batch/v1
    kind: CronJob
    metadata: {name: work}
    spec:
      schedule: "@every 1s"
      concurrencyPolicy: Forbid
      jobTemplate:
        spec:
          suspend: true
          template:
            spec:
              restartPolicy: Never
              containers: [{name: work, image: "work:1"}]
- wait: {kind: CronJob, name: work, fields: {"status.active[0].kind": Job}}
- patch: {kind: CronJob, name: work, merge: {spec: {suspend: true}}}
- delete: {kind: CronJob, name: work}
- wait: {kind: Job, count: 0}
