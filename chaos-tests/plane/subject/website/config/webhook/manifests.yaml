apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata: {name: mutating-webhook-configuration}
webhooks:
- name: mwebsite.example.fairlead.io
  admissionReviewVersions: [v1]
  sideEffects: None
  failurePolicy: Fail
  clientConfig:
    service: {name: webhook-service, namespace: system, path: /mutate-example-fairlead-io-v1-website}
  rules:
  - {apiGroups: [example.fairlead.io], apiVersions: [v1], resources: [websites], operations: [CREATE, UPDATE]}
