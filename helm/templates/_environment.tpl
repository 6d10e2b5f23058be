{{/* The environment of a node, where extraEnv replaces what has the same name: Kubernetes allows each name once. */}}
{{- define "rookery.environment" -}}
{{- $replaced := list }}
{{- range .Values.extraEnv }}
{{- $replaced = append $replaced .name }}
{{- end }}
{{- $entries := list }}
{{- range include "rookery.settings" . | fromYamlArray }}
{{- if not (has .name $replaced) }}
{{- $entries = append $entries . }}
{{- end }}
{{- end }}
{{- concat $entries .Values.extraEnv | toYaml }}
{{- end }}

{{/* The environment of a node, for a pod with another name: call with (list . NODE). */}}
{{- define "rookery.environmentOf" -}}
{{- $node := last . }}
{{- $entries := list }}
{{- range include "rookery.environment" (first .) | fromYamlArray }}
{{- $isName := eq (dig "valueFrom" "fieldRef" "fieldPath" "" .) "metadata.name" }}
{{- $entries = append $entries ($isName | ternary (dict "name" .name "value" $node) .) }}
{{- end }}
{{- toYaml $entries }}
{{- end }}

{{/* The variables that the chart sets: a YAML list. */}}
{{- define "rookery.settings" -}}
{{- $founders := min 3 (int .Values.replicas) }}
{{- $seeds := list }}
{{- range $ordinal := until (int $founders) }}
{{- $seeds = append $seeds (printf "%s:17883" (include "rookery.host" (list $ $ordinal))) }}
{{- end }}
{{- $recovered := include "rookery.recovered" . | splitList "-" | last | int }}
{{- if and (ge $recovered (int $founders)) (lt $recovered (int .Values.replicas)) }}
{{- $seeds = append $seeds (printf "%s:17883" (include "rookery.host" (list . $recovered))) }}
{{- end }}
{{- $name := include "rookery.name" . -}}
- name: ROOKERY__NODE__NAME
  valueFrom:
    fieldRef:
      fieldPath: metadata.name
# Kubernetes copies the zones of its machines to pods from 1.35 on; before, this is empty.
- name: ROOKERY__NODE__ZONE
  valueFrom:
    fieldRef:
      fieldPath: metadata.labels['topology.kubernetes.io/zone']
- name: ROOKERY__NODE__DATA_DIR
  value: /var/lib/rookery
- name: ROOKERY__CLUSTER__BIND
  value: {{ printf "%s:17883" .Values.bindAddress | quote }}
- name: ROOKERY__CLUSTER__ADVERTISE
  value: $(ROOKERY__NODE__NAME).{{ $name }}-peers.{{ .Release.Namespace }}.svc:17883
# The first pods found the cluster; all others, and these after a loss, join through them. The list does not grow with
# the cluster, so that scaling restarts no node. It includes a recovered node: otherwise the first pods, all of them new
# then, would found another cluster.
- name: ROOKERY__CLUSTER__SEEDS
  value: {{ join "," $seeds }}
- name: ROOKERY__CLUSTER__EXPECT
  value: {{ len $seeds | quote }}
# Volumes outlive a scale-down, so a new pod may find the data of a decommissioned node.
- name: ROOKERY__CLUSTER__REJOIN
  value: "true"
{{- if (.Values.backup | default dict).restore }}
- name: ROOKERY__CLUSTER__WAIT_FOR_RESTORE
  value: "true"
{{- end }}
{{- with (.Values.archive | default dict).url }}
- name: ROOKERY__ARCHIVE__URL
  value: {{ quote . }}
# Files, unlike variables, follow a rotation of the Secret.
- name: ROOKERY__ARCHIVE__CREDENTIALS_DIR
  value: /run/secrets/archive-credentials
{{- if $.Values.archive.workloadIdentity }}
- name: ROOKERY__ARCHIVE__WORKLOAD_IDENTITY
  value: "true"
{{- end }}
{{- if $.Values.archive.standby }}
- name: ROOKERY__ARCHIVE__STANDBY
  value: "true"
{{- end }}
{{- range list "endpoint" "region" "account" }}
- name: ROOKERY__ARCHIVE__{{ upper . }}
  valueFrom:
    secretKeyRef:
      name: {{ include "rookery.archiveSecret" $ }}
      key: {{ . }}
      optional: true
{{- end }}
{{- end }}
- name: ROOKERY__CLUSTER__JOIN_SECRET_FILE
  value: /run/secrets/rookery/join-secret
- name: ROOKERY__API__BIND
  value: {{ printf "%s:18083" .Values.bindAddress | quote }}
- name: ROOKERY__API__TOKEN_FILE
  value: /run/secrets/rookery/api-token
{{- if .Values.metrics.serviceMonitor }}
- name: ROOKERY__API__METRICS_TOKEN_FILE
  value: /run/secrets/metrics/metrics-token
{{- end }}
- name: ROOKERY__API__CERT_FILE
  value: /run/secrets/api-tls/tls.crt
- name: ROOKERY__API__KEY_FILE
  value: /run/secrets/api-tls/tls.key
# For `rookery` in the pod, which needs no token there.
- name: ROOKERY_API
  value: unix:/var/lib/rookery/api.sock
- name: ROOKERY__AUTH__{{ if .Values.auth.allowAnonymous }}ALLOW_ANONYMOUS{{ else }}REQUIRED{{ end }}
  value: "true"
{{ include "rookery.listeners" . }}
{{- end }}
