{{/* The ports at which clients connect: a YAML list of name, port, and the listener's section. */}}
{{- define "rookery.ports" -}}
{{- if .Values.listeners.tcp }}
- { name: mqtt, port: 1883, section: TCP }
{{- end }}
{{- if .Values.listeners.ws }}
- { name: ws, port: 8083, section: WS }
{{- end }}
{{- if .Values.tls.enabled }}
- { name: mqtts, port: 8883, section: TLS }
- { name: wss, port: 8084, section: WSS }
{{- end }}
{{- end }}

{{/* Not empty if listeners.ws has a Service of its own for the Ingress, because the clients' Service is external. */}}
{{- define "rookery.hasWsService" -}}
{{- if and .Values.ingress.enabled (ne .Values.service.type "ClusterIP") (not .Values.allowPlaintext) }}true{{ end }}
{{- end }}

{{/* The ports of the clients' Service, in the form of rookery.ports. */}}
{{- define "rookery.servicePorts" -}}
{{- range include "rookery.ports" . | fromYamlArray }}
{{- if not (and (eq .name "ws") (include "rookery.hasWsService" $)) }}
- {{ toJson . }}
{{- end }}
{{- end }}
{{- end }}

{{/* The environment that configures them. An empty address closes a listener that is open by default. */}}
{{- define "rookery.listeners" -}}
{{- if not .Values.listeners.tcp }}
- name: ROOKERY__LISTENERS__TCP__BIND
  value: ""
{{- end }}
{{- if not .Values.listeners.ws }}
- name: ROOKERY__LISTENERS__WS__BIND
  value: ""
{{- end }}
{{- if or .Values.listeners.tcp .Values.listeners.ws }}
# checks.yaml keeps these listeners inside Kubernetes, unless allowPlaintext is set.
- name: ROOKERY__AUTH__ALLOW_PLAINTEXT
  value: "true"
{{- end }}
{{- range $port := include "rookery.ports" . | fromYamlArray }}
{{- $section := printf "ROOKERY__LISTENERS__%s" $port.section }}
- name: {{ $section }}__BIND
  value: {{ printf "%s:%v" $.Values.bindAddress $port.port | quote }}
{{- if has $port.section (list "TLS" "WSS") }}
- name: {{ $section }}__CERT_FILE
  value: /run/secrets/tls/tls.crt
- name: {{ $section }}__KEY_FILE
  value: /run/secrets/tls/tls.key
{{- if $.Values.tls.clientCaSecret }}
- name: {{ $section }}__CA_FILE
  value: /run/secrets/client-ca/ca.crt
- name: {{ $section }}__REQUIRE_CLIENT_CERT
  value: {{ $.Values.tls.requireClientCertificate | quote }}
{{- end }}
{{- end }}
{{- if and $.Values.listeners.allowedOrigins (has $port.section (list "WS" "WSS")) }}
- name: {{ $section }}__ALLOWED_ORIGINS
  value: {{ join "," $.Values.listeners.allowedOrigins | quote }}
{{- end }}
{{- /* An ingress sends HTTP first, where the PROXY header would have to be. */}}
{{- $isIngress := and $.Values.ingress.enabled (eq $port.section "WS") }}
{{- if and $isIngress $.Values.ingress.trustedProxies }}
- name: {{ $section }}__FORWARDED_HEADER
  value: {{ $.Values.ingress.forwardedHeader | default "x-forwarded-for" | quote }}
- name: {{ $section }}__FORWARDED_TRUSTED
  value: {{ join "," $.Values.ingress.trustedProxies | quote }}
{{- end }}
{{- if and $.Values.proxyProtocol.enabled (not $isIngress) }}
- name: {{ $section }}__PROXY_PROTOCOL
  value: "true"
- name: {{ $section }}__PROXY_TRUSTED
  value: {{ join "," $.Values.proxyProtocol.trusted | quote }}
{{- end }}
{{- end }}
{{- end }}
