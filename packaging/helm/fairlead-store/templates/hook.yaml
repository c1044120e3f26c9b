# Checks the settings with the binary itself, and removes surplus members before their pods are deleted. It runs afterwards too, for a
# surplus pod that has joined in between.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "store.name" . }}-prepare
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "store.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade,pre-rollback,post-upgrade,post-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  activeDeadlineSeconds: 280
  template:
    metadata:
      labels: {{- include "store.labels" . | nindent 8 }}
    spec:
      {{- include "store.pod" . | nindent 6 }}
      restartPolicy: Never
      containers:
      - name: prepare
        command:
        - etcd
        - pod
        - prepare
        - --members={{ .Values.members }}
        {{- if .Values.files }}
        - --files=/etc/fairlead/files
        {{- end }}
        - --
        {{- range $flag, $value := .Values.settings }}
        - {{ printf "--%s=%s" $flag (include "store.text" $value) | toJson }}
        {{- end }}
        {{- include "store.container" . | nindent 8 }}
        - {name: size, mountPath: /etc/fairlead/size, readOnly: true}
        env:
        - {name: FAIRLEAD_POD_SIZE_FILE, value: /etc/fairlead/size/members}
        {{- include "store.env" (list . "0") | trim | nindent 8 }}
        resources:
          requests: {cpu: 10m, memory: 64Mi}
          limits: {memory: 256Mi}
      volumes:
      {{- include "store.volumes" (list . true) | nindent 6 }}
      # Before an upgrade, it has the size that is installed.
      - name: size
        configMap: {name: {{ include "store.name" . }}-size, optional: true}
