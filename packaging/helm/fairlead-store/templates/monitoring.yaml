{{- $labels := merge (include "store.labels" . | fromYaml) .Values.monitoring.labels }}
{{- if .Values.monitoring.podMonitor }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "store.name" . | quote }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{ toJson $labels }}
spec:
  selector:
    matchLabels: {{- include "store.memberLabels" . | nindent 6 }}
  podMetricsEndpoints:
  - port: metrics
    relabelings:
    - {action: replace, targetLabel: job, replacement: {{ include "store.job" . | quote }}}
    - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- end }}
{{- if .Values.monitoring.prometheusRule }}
{{- if not .Values.monitoring.podMonitor }}
{{- fail "monitoring.prometheusRule needs monitoring.podMonitor, whose job its rules select" }}
{{- end }}
{{- /* The rules of docs/alerts.yml, narrowed to this release. Those on Fairlead's own metrics have no selector there. */}}
{{- $job := printf "job=%q" (include "store.job" .) }}
{{- $rules := .Files.Get "files/alerts.yml" | fromYaml }}
{{- range $rules.groups }}
{{- range .rules }}
{{- $expr := .expr | replace "job=~\".*fairlead.*\"" $job }}
{{- $_ := set . "expr" (regexReplaceAll "\\b(fairlead_\\w+)([^\\w{]|$)" $expr (printf "${1}{%s}${2}" $job)) }}
{{- end }}
{{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "store.name" . | quote }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{ toJson $labels }}
spec:
  groups: {{- $rules.groups | required "files/alerts.yml has no rules" | toYaml | nindent 2 }}
{{- end }}
