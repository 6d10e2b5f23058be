apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "rookery.name" . }}
  labels:
    {{- include "rookery.labels" . | nindent 4 }}
data:
  rookery.toml: {{ .Values.config | quote }}
  auth.json: {{ include "rookery.auth" . | quote }}
  {{- with include "rookery.definitions" . }}
  definitions.toml: {{ quote . }}
  {{- end }}
---
{{- /* As an ordinary object, Helm would delete the previous one while pods still use it. */}}
{{ include "rookery.hookConfigMap" (dict "root" . "name" (include "rookery.pinnedConfig" .)
    "hook" "pre-install,pre-upgrade,pre-rollback" "weight" -1 "data" (dict "rookery.toml" .Values.config)) }}
