{{- /* Without a connection, hooks/init-secrets.yaml creates it. */}}
{{- if and .Values.metrics.serviceMonitor (include "rookery.connected" .) }}
{{- $name := include "rookery.metricsSecret" . }}
{{- $existing := lookup "v1" "Secret" .Release.Namespace $name }}
{{- $data := merge (dict) ($existing.data | default dict) (dict "metrics-token" (randAlphaNum 48 | b64enc)) }}
{{ include "rookery.generatedSecret" (dict "root" . "name" $name "type" "Opaque" "data" $data "existing" $existing) }}
{{- end }}
