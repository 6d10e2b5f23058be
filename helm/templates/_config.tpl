{{/* The ConfigMap that holds this `config` and no other. */}}
{{- define "rookery.pinnedConfig" -}}
{{- printf "%s-config-%s" (include "rookery.name" .) (.Values.config | sha256sum | trunc 10) }}
{{- end }}

{{/*
The volume with the nodes' configuration. The later source wins, so a container that restarts during a rollout keeps
the configuration of its pod's revision. The first is the fallback for tools that skip hooks.
*/}}
{{- define "rookery.configVolume" -}}
name: config
projected:
  sources:
    - configMap:
        name: {{ include "rookery.name" . }}
    - configMap:
        name: {{ include "rookery.pinnedConfig" . }}
        optional: true
{{- end }}

{{/*
A ConfigMap that is a Helm hook, and so outlives its revision. Takes a dict: root, name, hook, weight, data, and
optionally temporary.
*/}}
{{- define "rookery.hookConfigMap" -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .name }}
  labels:
    {{- include "rookery.labels" .root | nindent 4 }}
  annotations:
    helm.sh/hook: {{ .hook }}
    helm.sh/hook-weight: {{ .weight | quote }}
    helm.sh/hook-delete-policy: before-hook-creation{{ if .temporary }},hook-succeeded{{ end }}
data:
  {{- range $key, $text := .data }}
  {{ $key }}: {{ $text | quote }}
  {{- end }}
{{- end }}
