# A Website is created, changed, deleted, and created again under the same name.
setup: [config/crd/bases, config/rbac, config/webhook]
serviceAccount: {namespace: system, name: controller-manager, mount: true}
nodes: 1
settleSeconds: 0.4
timeoutSeconds: 8
steps:
- apply: config/samples/website.yaml
- wait: {kind: Website, name: shop, fields: {status.image: "shop:1", spec.port: 8080}}
- patch: {kind: Website, name: shop, merge: {spec: {image: "shop:2"}}}
- wait: {kind: Website, name: shop, fields: {status.image: "shop:2"}}
- delete: {kind: Website, name: shop}
- wait: {kind: Pod, count: 0}
- apply: config/samples/website.yaml
- wait: {kind: Website, name: shop, fields: {status.image: "shop:1"}}
