{{- $name := include "rookery.name" . }}
{{- if .Values.ingress.enabled }}
{{- if not .Values.listeners.ws }}
{{- fail "ingress.enabled needs listeners.ws" }}
{{- end }}
{{- $service := include "rookery.hasWsService" . | empty | ternary $name (printf "%s-ws" $name) }}
{{ include "rookery.ingress" (dict "root" . "name" $name "values" .Values.ingress "service" $service "port" "ws"
    "paths" (dict "/mqtt" "Exact")) }}
{{- end }}
{{- $dashboard := dig "ingress" dict (.Values.dashboard | default dict) }}
{{- if $dashboard.enabled }}
{{- if not $dashboard.host }}
{{- fail "dashboard.ingress.enabled needs dashboard.ingress.host" }}
{{- end }}
{{- $annotations := merge (dict) ($dashboard.annotations | default dict) (dict "nginx.ingress.kubernetes.io/backend-protocol" "HTTPS") }}
---
# /metrics and the probes need no key, so they are not routed.
{{ include "rookery.ingress" (dict "root" . "name" (printf "%s-dashboard" $name) "service" (printf "%s-api" $name) "port" "api"
    "values" (merge (dict "annotations" $annotations) $dashboard) "paths" (dict "/" "Exact" "/ui" "Prefix" "/api/v1" "Prefix")) }}
{{- end }}
