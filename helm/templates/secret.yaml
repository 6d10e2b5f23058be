{{- /* Without a connection, hooks/init-secrets.yaml creates it. */}}
{{- if and (not .Values.existingSecret) (include "rookery.connected" .) }}
{{- $name := include "rookery.name" . }}
{{- $existing := lookup "v1" "Secret" .Release.Namespace $name }}
{{- $data := deepCopy ($existing.data | default dict) }}
{{- range $key := list "join-secret" "api-token" "password" }}
{{- $_ := set $data $key (get $data $key | default (randAlphaNum 48 | b64enc)) }}
{{- end }}
{{ include "rookery.generatedSecret" (dict "root" . "name" $name "type" "Opaque" "data" $data "existing" $existing) }}
{{- end }}
