# A Database is created, deleted, and created again under the same name.
setup: [crd.yaml]
steps:
- apply: &orders
    apiVersion: example.fairlead.io/v1
    kind: Database
    metadata: {name: orders}
    spec: {size: 1Gi}
- wait: {kind: Database, name: orders, fields: {status.claim: data-orders}}
- delete: {kind: Database, name: orders}
- wait: {kind: PersistentVolumeClaim, count: 0}
- wait: {kind: Database, count: 0}
- apply: *orders
- wait: {kind: Database, name: orders, fields: {status.claim: data-orders}}
