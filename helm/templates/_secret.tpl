{{/*
A Secret with generated values. Takes a dict: root, name, type, data (base64), and existing, the Secret in the cluster.

It is a hook, rendered only while values are missing. As an ordinary object it would be stored with every revision, and a
rollback would undo a rotation. Earlier charts made it one, and such a Secret stays one: otherwise Helm 3 could not roll
back to them.
*/}}
{{- define "rookery.generatedSecret" -}}
{{- $isManaged := dig "metadata" "annotations" "helm.sh/resource-policy" "" .existing }}
{{- if or $isManaged (not (deepEqual .data .existing.data)) -}}
apiVersion: v1
kind: Secret
metadata:
  name: {{ .name }}
  labels:
    {{- include "rookery.labels" .root | nindent 4 }}
  annotations:
    {{- if $isManaged }}
    helm.sh/resource-policy: keep
    {{- else }}
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation
    {{- end }}
type: {{ .type }}
data:
  {{- toYaml .data | nindent 2 }}
{{- end }}
{{- end }}
