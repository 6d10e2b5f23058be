{{- if not .Values.api.tls.existingSecret }}
{{- $name := include "rookery.apiTlsSecret" . }}
{{- $service := printf "%s-api" (include "rookery.name" .) }}
{{- $names := include "rookery.apiNames" . | fromYamlArray }}
{{- if .Values.api.tls.certManager.issuerRef }}
{{- include "rookery.certificate" (list . $service $name .Values.api.tls.certManager.issuerRef $names) }}
{{- else if include "rookery.connected" . }}
{{- $certificate := (lookup "v1" "Secret" .Release.Namespace $name).data }}
{{- if not $certificate }}
{{- /* It is valid for a hundred years, since nothing renews it. */}}
{{- $made := genSelfSignedCertWithKey $service list $names 36500 (genPrivateKey "ecdsa") }}
{{- $public := $made.Cert | b64enc }}
{{- $certificate = dict "tls.crt" $public "tls.key" ($made.Key | b64enc) "ca.crt" $public }}
{{- end }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels:
    {{- include "rookery.labels" . | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
type: kubernetes.io/tls
data:
  # Created once: upgrades reuse it.
  {{- toYaml $certificate | nindent 2 }}
{{- end }}
{{- end }}
