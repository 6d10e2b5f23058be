{{- if and .Values.tls.enabled (not .Values.tls.existingSecret) }}
{{- $issuer := .Values.tls.certManager.issuerRef }}
{{- if not $issuer }}
{{- fail "tls.enabled needs tls.existingSecret, or tls.certManager.issuerRef for cert-manager to issue a certificate" }}
{{- end }}
{{- $name := include "rookery.name" . }}
{{- $host := printf "%s.%s" $name .Release.Namespace }}
{{- /* Never both: a public CA refuses a request that has a name within Kubernetes. */}}
{{- $names := .Values.tls.certManager.dnsNames | default (list $name $host (printf "%s.svc" $host)) }}
{{- include "rookery.certificate" (list . $name (include "rookery.tlsSecret" .) $issuer $names) }}
{{- end }}
