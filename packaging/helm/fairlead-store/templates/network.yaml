{{- $name := include "store.name" . }}
apiVersion: v1
kind: Service
metadata:
  name: {{ quote $name }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "store.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "store.memberLabels" . | nindent 4 }}
  ports:
  - {name: client, port: 2379}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-headless
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "store.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # The pods must find each other before any is ready.
  publishNotReadyAddresses: true
  selector: {{- include "store.memberLabels" . | nindent 4 }}
  ports:
  - {name: client, port: 2379}
  - {name: peer, port: 2380}
  - {name: status, port: 2382}
{{- if .Values.networkPolicy }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ quote $name }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "store.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "store.memberLabels" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
  - ports: [{port: 2379}, {port: 2381}]
  - ports: [{port: 2380}, {port: 2382}]
    from:
    - podSelector:
        matchLabels: {{- include "store.labels" . | nindent 10 }}
{{- end }}
