apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: websites.example.fairlead.io}
spec:
  group: example.fairlead.io
  scope: Namespaced
  names: {kind: Website, plural: websites}
  versions:
  - name: v1
    served: true
    storage: true
    subresources: {status: {}}
    schema:
      openAPIV3Schema:
        type: object
        properties:
          spec:
            type: object
            required: [image]
            properties: {image: {type: string}, port: {type: integer}}
          status:
            type: object
            properties: {image: {type: string}, address: {type: string}}
