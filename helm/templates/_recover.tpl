{{/*
The node from which a new cluster was made, or is to be made. The StatefulSet remembers it when `recover` is removed
from the values.
*/}}
{{- define "rookery.recovered" -}}
{{- $set := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "rookery.name" .) }}
{{- $before := dig "metadata" "annotations" "rookery/recovered" "" $set }}
{{- has .Values.recover (list nil "" "dry-run") | ternary $before .Values.recover }}
{{- end }}

{{/* The node's container, for a pod with another name: call with (list . NODE IS-DRY). */}}
{{- define "rookery.recoverContainer" -}}
{{- $root := first . -}}
name: rookery
image: {{ include "rookery.image" $root | quote }}
imagePullPolicy: {{ $root.Values.image.pullPolicy }}
args: [cluster, recover, --config, /etc/rookery/rookery.toml, {{ last . | ternary "--dry-run" "--yes" }}]
env:
  {{- include "rookery.environmentOf" (list $root (index . 1)) | nindent 2 }}
# It needs as much memory as the node.
resources:
  {{- toYaml $root.Values.resources | nindent 2 }}
securityContext:
  {{- toYaml $root.Values.containerSecurityContext | nindent 2 }}
volumeMounts:
  {{- include "rookery.nodeMounts" $root | nindent 2 }}
{{- end }}
