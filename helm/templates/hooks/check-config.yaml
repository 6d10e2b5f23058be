{{- /*
Checks the configuration, the rules and definitions.file with the new image, before anything changes. Secrets and extra
volumes are not mounted, since the same upgrade may be about to create them.
*/}}
{{- $enabled := dig "enabled" true (.Values.configCheck | default dict) }}
{{- $hook := "pre-install,pre-upgrade" }}
{{- /* The job's pod could not start before a service account or pull secret that this revision creates. */}}
{{- if include "rookery.connected" . }}
{{- with .Values.serviceAccountName }}
{{- $enabled = and $enabled (lookup "v1" "ServiceAccount" $.Release.Namespace .) }}
{{- end }}
{{- range .Values.imagePullSecrets }}
{{- $enabled = and $enabled (lookup "v1" "Secret" $.Release.Namespace .name) }}
{{- end }}
{{- else if or .Values.serviceAccountName .Values.imagePullSecrets }}
{{- $hook = "pre-upgrade" }}
{{- end }}
{{- if $enabled }}
{{- $name := printf "%s-check-config" (include "rookery.name" .) }}
{{- $data := dict "rookery.toml" .Values.config "auth.json" (include "rookery.auth" .) }}
{{- $check := list "chart" "check" "--config=/etc/rookery/rookery.toml" "--auth=/etc/rookery/auth.json" }}
{{- with (.Values.definitions | default dict).file }}
{{- $_ := set $data "definitions.toml" . }}
{{- $check = append $check "--definitions=/etc/rookery/definitions.toml" }}
{{- if $.Values.definitions.prune }}
{{- $check = append $check "--prune" }}
{{- end }}
{{- end }}
{{- range include "rookery.nodeMounts" . | fromYamlArray }}
{{- if ne .name "config" }}
{{- $check = append $check (printf "--unmounted=%s" .mountPath) }}
{{- end }}
{{- end }}
{{- $env := include "rookery.environmentOf" (list . (printf "%s-0" (include "rookery.name" .))) | fromYamlArray }}
{{- range $env }}
{{- range pick (.valueFrom | default dict) "secretKeyRef" "configMapKeyRef" }}
{{- $_ := set . "optional" true }}
{{- end }}
{{- end }}
{{- $volume := dict "name" "config" "configMap" (dict "name" $name) "mountPath" "/etc/rookery" }}
{{- $pod := include "rookery.commandPod" (dict "root" . "commands" (list $check) "env" $env "volumes" (list $volume)) }}
{{ include "rookery.hookConfigMap" (dict "root" . "name" $name "hook" $hook "weight" -3 "temporary" true "data" $data) }}
---
{{ include "rookery.hookJob" (dict "root" . "name" "check-config" "hook" $hook "weight" -2 "backoffLimit" 0 "pod" $pod
    "inputs" (toJson $data)) }}
{{- end }}
