{{- if not .Values.api.tls.existingSecret }}
{{- $name := include "rookery.apiTlsSecret" . }}
{{- $service := printf "%s-api" (include "rookery.name" .) }}
{{- $names := include "rookery.apiNames" . | fromYamlArray }}
{{- if .Values.api.tls.certManager.issuerRef }}
{{- include "rookery.certificate" (list . $service $name .Values.api.tls.certManager.issuerRef $names) }}
{{- else if include "rookery.connected" . }}
{{- $existing := lookup "v1" "Secret" .Release.Namespace $name }}
{{- $certificate := $existing.data }}
{{- if not $certificate }}
{{- /* It is valid for a hundred years, since nothing renews it. */}}
{{- $made := genSelfSignedCertWithKey $service list $names 36500 (genPrivateKey "ecdsa") }}
{{- $public := $made.Cert | b64enc }}
{{- $certificate = dict "tls.crt" $public "tls.key" ($made.Key | b64enc) "ca.crt" $public }}
{{- end }}
{{ include "rookery.generatedSecret" (dict "root" . "name" $name "type" "kubernetes.io/tls" "data" $certificate "existing" $existing) }}
{{- end }}
{{- end }}
