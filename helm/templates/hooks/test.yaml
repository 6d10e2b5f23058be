{{- /*
`helm test`: checks that all nodes are healthy, and that a subscriber on the last gets what is published on the first.
If nodes accept only TLS, both use a name that the certificate has. A standby only has to be ready for a failover.
*/}}
{{- $api := include "rookery.asAdministrator" . | fromYamlArray }}
{{- $wait := list "cluster" "status" "--wait" (printf "--nodes=%v" .Values.replicas) "--timeout=1m" }}
{{- $standby := include "rookery.standby" . }}
{{- if $standby }}
{{- $wait = list "archive" "readiness" "--wait" }}
{{- end }}
{{- $steps := list (concat $wait $api) }}
{{- $tls := .Values.tls }}
{{- $urls := list }}
{{- $test := .Values.test | default dict }}
{{- $authority := $test.caSecret }}
{{- if $test.url }}
{{- $urls = list $test.url $test.url }}
{{- else if .Values.proxyProtocol.enabled }}
{{- /* Only the load balancer may connect. */}}
{{- else if .Values.listeners.tcp }}
{{- range $ordinal := list 0 (sub .Values.replicas 1) }}
{{- $urls = append $urls (printf "mqtt://%s:1883" (include "rookery.host" (list $ $ordinal))) }}
{{- end }}
{{- else if and $tls.enabled (not (or $tls.existingSecret $tls.certManager.dnsNames $tls.requireClientCertificate)) }}
{{- $url := printf "mqtts://%s.%s.svc:%v" (include "rookery.name" .) .Release.Namespace .Values.service.ports.mqtts }}
{{- $urls = list $url $url }}
{{- $authority = include "rookery.tlsSecret" . }}
{{- end }}
{{- $volumes := list }}
{{- if and $urls (not $standby) .Values.auth.user (not .Values.auth.allowAnonymous) }}
{{- $topic := printf "%s/helm-test" (include "rookery.name" .) }}
{{- $login := list "--qos=1" "--username" .Values.auth.user "--password-file=/run/secrets/rookery/password" }}
{{- if and $authority (not (hasPrefix "mqtt:" (first $urls))) }}
{{- $login = append $login "--ca-file=/run/secrets/test-ca/ca.crt" }}
{{- $volumes = list (dict "name" "test-ca" "secret" (dict "secretName" $authority) "mountPath" "/run/secrets/test-ca") }}
{{- end }}
{{- $first := printf "--url=%s" (first $urls) }}
{{- $last := printf "--url=%s" (last $urls) }}
{{- $steps = concat $steps (list
    (concat (list "mqtt" "pub" $first "--retain") $login (list $topic "it works"))
    (concat (list "mqtt" "sub" $last "--count=1" "--within=10s") $login (list $topic))
    (concat (list "mqtt" "pub" $first "--retain") $login (list $topic ""))) }}
{{- end }}
{{- /* After a rollout, DNS caches keep a pod's old address, typically for 30 s. */}}
{{- $pod := include "rookery.commandPod" (dict "root" . "commands" $steps "credentials" true "volumes" $volumes
    "retryOn" "4,6" "retryFor" "1m") | fromYaml }}
# A Pod that stays, since `helm test --logs` reads the log of the Pod with the hook's name.
apiVersion: v1
kind: Pod
metadata:
  name: {{ include "rookery.name" . }}-test{{ if not (include "rookery.connected" .) }}-{{ toJson $pod | sha256sum | trunc 8 }}{{ end }}
  labels:
    {{- merge $pod.metadata.labels (include "rookery.labels" . | fromYaml) | toYaml | nindent 4 }}
  annotations:
    {{- $hook := dict "helm.sh/hook" "test" "helm.sh/hook-delete-policy" "before-hook-creation" }}
    {{- merge $hook ($pod.metadata.annotations | default dict) | toYaml | nindent 4 }}
spec:
  {{- toYaml $pod.spec | nindent 2 }}
