# The manifest of parts/production.sh: an application, and the aggregated API of outside.py.
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      nodeSelector: {tier: web}
      containers: [{name: web, image: registry.test/web:1}]
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {type: LoadBalancer, selector: {app: web}, ports: [{port: 8080, targetPort: 80}]}
---
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata: {name: nginx}
spec: {controller: fairlead.io/ingress}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: web
  annotations:
    nginx.ingress.kubernetes.io/use-regex: "true"
    nginx.ingress.kubernetes.io/rewrite-target: /$2
    nginx.ingress.kubernetes.io/whitelist-source-range: 10.0.0.254/32
spec:
  ingressClassName: nginx
  rules:
    - host: web.test
      http:
        paths:
          - path: /app(/|$)(.*)
            pathType: ImplementationSpecific
            backend: {service: {name: web, port: {number: 8080}}}
---
apiVersion: v1
kind: Service
metadata: {name: extra, namespace: extra}
spec: {type: ExternalName, externalName: 10.0.0.254}
---
# After its first use, so that the file takes two attempts.
apiVersion: v1
kind: Namespace
metadata: {name: extra}
---
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {name: v1.extra.test}
spec:
  group: extra.test
  version: v1
  groupPriorityMinimum: 1
  versionPriority: 1
  insecureSkipTLSVerify: true
  service: {namespace: extra, name: extra, port: 8443}
