# A namespace is deleted with its contents, and created again.
setup:
- &team {apiVersion: v1, kind: Namespace, metadata: {name: team}}
- &secret {apiVersion: v1, kind: Secret, metadata: {name: key, namespace: team}}
# The namespace controller waits 5 s before it acts.
settleSeconds: 6
steps:
- delete: {kind: Namespace, name: team}
- wait: {kind: Namespace, name: team, count: 0}
- apply: *team
- apply: *secret
