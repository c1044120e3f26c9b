{{/* The name of the StatefulSet and of the clients' Service. */}}
{{- define "store.name" -}}
{{ .Values.fullnameOverride | default (ternary .Release.Name (printf "%s-etcd" .Release.Name) (contains "etcd" .Release.Name)) }}
{{- end }}

{{/* The host name of each pod, with {} for its ordinal. */}}
{{- define "store.host" -}}
{{ include "store.name" . }}-{}.{{ include "store.name" . }}-headless.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "store.scheme" -}}
{{ ternary "https" "http" .Values.tls.enabled }}
{{- end }}

{{- define "store.peerUrl" -}}
{{ include "store.scheme" . }}://{{ include "store.host" . }}:2380
{{- end }}

{{/* The members' job in Prometheus. */}}
{{- define "store.job" -}}
fairlead/{{ .Release.Namespace }}/{{ include "store.name" . }}
{{- end }}

{{/* Selects the members and the hook. */}}
{{- define "store.labels" -}}
app.kubernetes.io/name: fairlead-store
app.kubernetes.io/instance: {{ include "store.name" . | quote }}
{{- end }}

{{- define "store.memberLabels" -}}
{{ include "store.labels" . }}
app.kubernetes.io/component: member
{{- end }}

{{/* A value as text for a container's argument or variable. Kubernetes would expand $(NAME), and Helm would print 1e+09. */}}
{{- define "store.text" -}}
{{ kindIs "string" . | ternary . (toJson .) | replace "$" "$$" }}
{{- end }}

{{/* The variables of a member and of the hook. Takes a list of the context and the pod's ordinal. */}}
{{- define "store.env" -}}
{{- $ordinal := index . 1 }}
{{- with index . 0 }}
{{- $scheme := include "store.scheme" . }}
{{- $host := include "store.host" . | replace "{}" $ordinal }}
{{- $env := dict
  "FAIRLEAD_POD_HOST" (include "store.host" .)
  "ETCD_NAME" (printf "%s-%s" (include "store.name" .) $ordinal)
  "ETCD_DATA_DIR" "/var/lib/etcd/store"
  "ETCD_LISTEN_CLIENT_URLS" (printf "%s://0.0.0.0:2379" $scheme)
  "ETCD_LISTEN_PEER_URLS" (printf "%s://0.0.0.0:2380" $scheme)
  "ETCD_LISTEN_METRICS_URLS" "http://0.0.0.0:2381"
  "ETCD_ADVERTISE_CLIENT_URLS" (printf "%s://%s:2379" $scheme $host)
  "ETCD_INITIAL_ADVERTISE_PEER_URLS" (printf "%s://%s:2380" $scheme $host)
  "ETCDCTL_ENDPOINTS" (printf "%s://%s:2379" $scheme $host) }}
{{- /* One pod that is down as a learner must not keep the others from joining. */}}
{{- $_ := set $env "ETCD_MAX_LEARNERS" "7" }}
{{- if .Values.tls.enabled }}
  {{- range list "ETCD_CERT_FILE" "ETCD_PEER_CERT_FILE" "ETCDCTL_CERT" }}{{ $_ = set $env . "/etc/fairlead/tls/tls.crt" }}{{ end }}
  {{- range list "ETCD_KEY_FILE" "ETCD_PEER_KEY_FILE" "ETCDCTL_KEY" }}{{ $_ = set $env . "/etc/fairlead/tls/tls.key" }}{{ end }}
  {{- range list "ETCD_PEER_TRUSTED_CA_FILE" "ETCDCTL_CACERT" }}{{ $_ = set $env . "/etc/fairlead/tls/ca.crt" }}{{ end }}
  {{- $_ = set $env "ETCD_PEER_CLIENT_CERT_AUTH" "true" }}
  {{- $_ = set $env "ETCD_PEER_CERT_ALLOWED_CN" (include "store.text" .Values.tls.commonName) }}
  {{- /* The reverse lookup of a pod's address can give any of its Services. */}}
  {{- $_ = set $env "ETCD_PEER_SKIP_CLIENT_SAN_VERIFICATION" "true" }}
  {{- if .Values.tls.clientCertAuth }}
    {{- $_ = set $env "ETCD_CLIENT_CERT_AUTH" "true" }}
    {{- $_ = set $env "ETCD_TRUSTED_CA_FILE" "/etc/fairlead/tls/ca.crt" }}
  {{- end }}
{{- end }}
{{- if or .Values.archive.url .Values.archive.existingClaim }}
  {{- $_ = set $env "ETCD_ARCHIVE_TO" (include "store.text" (.Values.archive.url | default "/archive")) }}
  {{- $_ = set $env "ETCD_ARCHIVE_NAME" (printf "%s/%s" .Release.Namespace (include "store.name" .)) }}
{{- end }}
{{- if .Values.archive.keySecret }}
  {{- $_ = set $env "ETCD_ARCHIVE_KEY_FILE" "/etc/fairlead/archive/archive.pub" }}
{{- end }}
{{- range $name, $value := $env }}
- {name: {{ $name }}, value: {{ toJson $value }}}
{{- end }}
{{- if .Values.auth.enabled }}
- {name: ETCDCTL_USER, value: root}
- name: ETCDCTL_PASSWORD
  valueFrom:
    secretKeyRef: {name: {{ quote .Values.auth.existingSecret }}, key: {{ quote .Values.auth.passwordKey }}, optional: {{ eq $ordinal "0" }}}
{{- end }}
{{- end }}
{{- end }}

{{/* What the pods of a member and of the hook have in common. */}}
{{- define "store.pod" -}}
automountServiceAccountToken: false
{{- /* A Service named etcd would set ETCD_PORT and others. */}}
enableServiceLinks: false
securityContext: {{ mergeOverwrite (dict "runAsNonRoot" true "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault")) (.Values.podSecurityContext | default dict) | toJson }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
{{- range . }}
- name: {{ quote . }}
{{- end }}
{{- end }}
{{- range $key := list "nodeSelector" "tolerations" "priorityClassName" }}
{{- with get $.Values $key }}
{{ $key }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- end }}

{{- define "store.container" -}}
image: {{ printf "%s:%s" .Values.image.repository .Values.image.tag | toJson }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
volumeMounts:
- {name: tmp, mountPath: /tmp}
{{- if .Values.tls.enabled }}
- {name: tls, mountPath: /etc/fairlead/tls, readOnly: true}
{{- end }}
{{- if .Values.archive.keySecret }}
- {name: archive-key, mountPath: /etc/fairlead/archive, readOnly: true}
{{- end }}
{{- range $name, $_ := .Values.files }}
- {name: files-{{ $name }}, mountPath: /etc/fairlead/files/{{ $name }}, readOnly: true}
{{- end }}
{{- end }}

{{/* Takes a list of the context and whether Secrets are optional. For the hook they are, so that it reports a missing one at once. */}}
{{- define "store.volumes" -}}
{{- $optional := index . 1 }}
{{- with index . 0 -}}
- {name: tmp, emptyDir: {}}
{{- if .Values.tls.enabled }}
- name: tls
  secret: {secretName: {{ quote .Values.tls.existingSecret }}, defaultMode: 288, optional: {{ $optional }}}
{{- end }}
{{- with .Values.archive.keySecret }}
- name: archive-key
  secret: {secretName: {{ quote . }}, defaultMode: 288, optional: {{ $optional }}}
{{- end }}
{{- range $name, $source := .Values.files }}
- name: files-{{ $name }}
  {{- if $source.secret }}
  secret: {secretName: {{ quote $source.secret }}, defaultMode: 288, optional: {{ $optional }}}
  {{- else }}
  configMap: {name: {{ quote $source.configMap }}, optional: {{ $optional }}}
  {{- end }}
{{- end }}
{{- end }}
{{- end }}
