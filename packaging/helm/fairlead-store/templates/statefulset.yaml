{{- $name := include "store.name" . }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ quote $name }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "store.labels" . | nindent 4 }}
  annotations:
    fairlead.io/peer-url: {{ include "store.peerUrl" . | quote }}
spec:
  replicas: {{ .Values.members }}
  serviceName: {{ $name }}-headless
  # No pod is ready until a majority runs.
  podManagementPolicy: Parallel
  minReadySeconds: 5
  selector:
    matchLabels: {{- include "store.memberLabels" . | nindent 6 }}
  template:
    metadata:
      labels: {{ merge (include "store.memberLabels" . | fromYaml) (.Values.podLabels | default dict) | toJson }}
      {{- $scrape := ternary (dict "prometheus.io/scrape" "true" "prometheus.io/port" "2381") dict .Values.monitoring.scrapeAnnotations }}
      {{- with mergeOverwrite $scrape (.Values.podAnnotations | default dict) }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      {{- include "store.pod" . | nindent 6 }}
      serviceAccountName: {{ quote $name }}
      affinity:
        podAntiAffinity:
          {{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (include "store.memberLabels" . | fromYaml)) }}
          {{- if eq .Values.spreading "required" }}
          requiredDuringSchedulingIgnoredDuringExecution:
          - {{ toJson $term }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
          - {weight: 100, podAffinityTerm: {{ toJson $term }}}
          {{- end }}
      topologySpreadConstraints:
      - maxSkew: 1
        topologyKey: topology.kubernetes.io/zone
        whenUnsatisfiable: ScheduleAnyway
        labelSelector:
          matchLabels: {{- include "store.memberLabels" . | nindent 12 }}
      containers:
      - name: etcd
        command: [etcd, pod, run]
        {{- include "store.container" . | nindent 8 }}
        - {name: store, mountPath: /var/lib/etcd}
        - {name: size, mountPath: /etc/fairlead/size, readOnly: true}
        {{- if .Values.archive.existingClaim }}
        - {name: archive, mountPath: /archive}
        {{- end }}
        env:
        - name: FAIRLEAD_POD_UID
          valueFrom: {fieldRef: {fieldPath: metadata.uid}}
        - name: ORDINAL
          valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
        - {name: FAIRLEAD_POD_SIZE_FILE, value: /etc/fairlead/size/members}
        {{- include "store.env" (list . "$(ORDINAL)") | trim | nindent 8 }}
        {{- range $flag, $value := .Values.settings }}
        - {name: ETCD_{{ $flag | upper | replace "-" "_" }}, value: {{ include "store.text" $value | toJson }}}
        {{- end }}
        {{- with .Values.archive.credentialsSecret }}
        envFrom:
        - secretRef: {name: {{ quote . }}}
        {{- end }}
        ports:
        - {name: client, containerPort: 2379}
        - {name: peer, containerPort: 2380}
        - {name: metrics, containerPort: 2381}
        - {name: status, containerPort: 2382}
        # A command, because its output appears in the pod's events.
        readinessProbe:
          exec: {command: [etcd, pod, status]}
          periodSeconds: 5
          timeoutSeconds: 10
          failureThreshold: 2
        livenessProbe:
          httpGet: {path: /livez, port: status}
          periodSeconds: {{ .Values.livenessProbe.periodSeconds }}
          timeoutSeconds: 10
          failureThreshold: {{ .Values.livenessProbe.failureThreshold }}
        resources: {{ .Values.resources | default dict | toJson }}
      volumes:
      {{- include "store.volumes" (list . false) | nindent 6 }}
      - name: size
        configMap: {name: {{ $name }}-size}
      {{- with .Values.archive.existingClaim }}
      - name: archive
        persistentVolumeClaim: {claimName: {{ quote . }}}
      {{- end }}
  volumeClaimTemplates:
  # Not `data`: a release of the same name would take over the claims of Bitnami's chart.
  - metadata:
      name: store
    spec:
      accessModes: [ReadWriteOnce]
      {{- with .Values.persistence.storageClass }}
      storageClassName: {{ quote . }}
      {{- end }}
      resources:
        requests: {storage: {{ quote .Values.persistence.size }}}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-size
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "store.labels" . | nindent 4 }}
data:
  members: {{ quote .Values.members }}
---
# It has no rights in Kubernetes. A cloud's role for the archive can be bound to it.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ quote $name }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "store.labels" . | nindent 4 }}
  {{- with (.Values.serviceAccount).annotations }}
  annotations: {{ toJson . }}
  {{- end }}
automountServiceAccountToken: false
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ quote $name }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "store.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "store.memberLabels" . | nindent 6 }}
