{{- /* The checks of the values that values.schema.json cannot make, or could not explain. Renders nothing. */}}
{{- $name := include "store.name" . }}
{{- if not (and .Values.image.repository .Values.image.tag) }}
{{- fail "set image.repository and image.tag to the image named etcd of a Fairlead release" }}
{{- end }}
{{- if not (regexMatch "^[a-z]([-a-z0-9]{0,48}[a-z0-9])?$" $name) }}
{{- fail (printf "the name %q must begin with a letter, and have at most 50 letters, digits and dashes; set fullnameOverride" $name) }}
{{- end }}
{{- range $part := list "tls" "auth" }}
{{- with get $.Values $part }}
{{- if and .enabled (not .existingSecret) }}
{{- fail (printf "set %s.existingSecret as in docs/helm.md, or %s.enabled=false" $part $part) }}
{{- else if and .existingSecret (not .enabled) }}
{{- fail (printf "%s.existingSecret has no effect with %s.enabled=false" $part $part) }}
{{- end }}
{{- end }}
{{- end }}
{{- with .Values.archive }}
{{- if and .url .existingClaim }}
{{- fail "set either archive.url or archive.existingClaim" }}
{{- else if and .keySecret (not (or .url .existingClaim)) }}
{{- fail "archive.keySecret needs archive.url or archive.existingClaim" }}
{{- end }}
{{- end }}
{{- range $entry, $source := .Values.files }}
{{- if eq (empty $source.secret) (empty $source.configMap) }}
{{- fail (printf "set either files.%s.secret or files.%s.configMap" $entry $entry) }}
{{- end }}
{{- end }}
{{- $reserved := "^(experimental-)?(name|data-dir|wal-dir|config-file|force-new-cluster|strict-reconfig-check|max-learners|version|(initial-(cluster|advertise)|listen|advertise|discovery|peer)(-.*)?|(cert|key|trusted-ca)-file|client-cert-auth|auto-tls|archive-(to|name|key-file))$" }}
{{- range $flag, $_ := .Values.settings }}
{{- if and (regexMatch $reserved $flag) (ne $flag "peer-crl-file") }}
{{- fail (printf "settings.%s cannot be set, because the chart manages it" $flag) }}
{{- end }}
{{- end }}
{{- range $label, $_ := .Values.podLabels }}
{{- if hasKey (include "store.memberLabels" $ | fromYaml) $label }}
{{- fail (printf "podLabels cannot have %s, because the chart selects its pods by it" $label) }}
{{- end }}
{{- end }}
{{- /* Without a connection, as under `helm template`, the first pod that restarts rejects the change instead. */}}
{{- $installed := lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "metadata" "annotations" "fairlead.io/peer-url" "" }}
{{- if and $installed (ne $installed (include "store.peerUrl" .)) }}
{{- fail (printf "tls.enabled and clusterDomain cannot change, because the members are at %s; move to a new release by a snapshot" $installed) }}
{{- end }}
