{{- /* Without a connection, hooks/init-secrets.yaml creates it. */}}
{{- if and (not .Values.existingSecret) (include "rookery.connected" .) }}
{{- $name := include "rookery.name" . }}
{{- $kept := (lookup "v1" "Secret" .Release.Namespace $name).data | default dict }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels:
    {{- include "rookery.labels" . | nindent 4 }}
  annotations:
    # The volumes stay as well, and their nodes need it.
    helm.sh/resource-policy: keep
type: Opaque
data:
  # Created once: upgrades reuse it.
  {{- range $key := list "join-secret" "api-token" "password" }}
  {{ $key }}: {{ get $kept $key | default (randAlphaNum 48 | b64enc) }}
  {{- end }}
{{- end }}
