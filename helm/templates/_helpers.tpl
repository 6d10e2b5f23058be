{{/* The name of all objects: that of the release, with the chart's name if it is not part of it. */}}
{{- define "rookery.name" -}}
{{- if .Values.fullnameOverride }}
{{- .Values.fullnameOverride }}
{{- else if contains .Chart.Name .Release.Name }}
{{- .Release.Name | trunc 40 | trimSuffix "-" }}
{{- else }}
{{- printf "%s-%s" .Release.Name .Chart.Name | trunc 40 | trimSuffix "-" }}
{{- end }}
{{- end }}

{{/*
The labels that select the nodes. They must never change, nor must the names of the headless service (…-peers) and of
the volume (data): a StatefulSet does not allow it, and a renamed one would begin with empty disks. The component keeps
the pods of jobs and tests out of the services.
*/}}
{{- define "rookery.selector" -}}
app.kubernetes.io/name: {{ .Chart.Name }}
app.kubernetes.io/instance: {{ .Release.Name }}
app.kubernetes.io/component: node
{{- end }}

{{/* Pods that administer or test the nodes, and then end. */}}
{{- define "rookery.jobSelector" -}}
app.kubernetes.io/name: {{ .Chart.Name }}
app.kubernetes.io/instance: {{ .Release.Name }}
app.kubernetes.io/component: job
{{- end }}

{{/* Labels of every object. The chart's own come first. */}}
{{- define "rookery.labels" -}}
{{- merge (include "rookery.ownLabels" . | fromYaml) (include "rookery.commonLabels" . | fromYaml) | toYaml }}
{{- end }}

{{/* Labels of a pod: call with (list . SELECTOR LABELS), the template of its selector and the labels from the values. */}}
{{- define "rookery.podLabels" -}}
{{- $root := first . }}
{{- $selector := include (index . 1) $root | fromYaml }}
{{- merge $selector (last .) (include "rookery.commonLabels" $root | fromYaml) | toYaml }}
{{- end }}

{{/* The common labels without the one that selectors use. */}}
{{- define "rookery.commonLabels" -}}
{{- omit (.Values.commonLabels | default dict) "app.kubernetes.io/component" | toYaml }}
{{- end }}

{{- define "rookery.ownLabels" -}}
app.kubernetes.io/name: {{ .Chart.Name }}
app.kubernetes.io/instance: {{ .Release.Name }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- end }}

{{- define "rookery.image" -}}
{{- $image := .Values.image }}
{{- $repository := list $image.registry $image.repository | compact | join "/" }}
{{- if $image.digest }}
{{- printf "%s@%s" $repository $image.digest }}
{{- else }}
{{- printf "%s:%s" $repository ($image.tag | default .Chart.AppVersion) }}
{{- end }}
{{- end }}

{{- define "rookery.secret" -}}
{{- .Values.existingSecret | default (include "rookery.name" .) }}
{{- end }}

{{- define "rookery.tlsSecret" -}}
{{- .Values.tls.existingSecret | default (printf "%s-tls" (include "rookery.name" .)) }}
{{- end }}

{{- define "rookery.apiTlsSecret" -}}
{{- .Values.api.tls.existingSecret | default (printf "%s-api-tls" (include "rookery.name" .)) }}
{{- end }}

{{/* A Secret of its own, so that Prometheus needs no access to the admin token, and existingSecret no further key. */}}
{{- define "rookery.metricsSecret" -}}
{{- printf "%s-metrics" (include "rookery.name" .) }}
{{- end }}

{{- define "rookery.archiveSecret" -}}
{{- .Values.archive.existingSecret | default (printf "%s-archive" (include "rookery.name" .)) }}
{{- end }}

{{/* Not empty for a standby, which has no cluster for jobs to administer. */}}
{{- define "rookery.standby" -}}
{{- if (.Values.archive | default dict).standby }}true{{ end }}
{{- end }}

{{/* The secrets with which nodes and jobs authenticate each other. */}}
{{- define "rookery.secretVolumes" -}}
- name: secrets
  secret:
    secretName: {{ include "rookery.secret" . }}
    defaultMode: 0440
- name: api-tls
  secret:
    secretName: {{ include "rookery.apiTlsSecret" . }}
    defaultMode: 0440
{{- end }}

{{- define "rookery.secretMounts" -}}
- name: secrets
  mountPath: /run/secrets/rookery
  readOnly: true
- name: api-tls
  mountPath: /run/secrets/api-tls
  readOnly: true
{{- end }}

{{/* The volumes of a node besides its data, its configuration and these secrets. */}}
{{- define "rookery.nodeVolumes" -}}
{{- if .Values.tls.enabled }}
- name: tls
  secret:
    secretName: {{ include "rookery.tlsSecret" . }}
    defaultMode: 0440
{{- end }}
{{- if .Values.tls.clientCaSecret }}
- name: client-ca
  secret:
    secretName: {{ .Values.tls.clientCaSecret }}
{{- end }}
{{- if (.Values.archive | default dict).url }}
- name: archive-credentials
  secret:
    secretName: {{ include "rookery.archiveSecret" . }}
    defaultMode: 0440
    optional: true
{{- end }}
{{- if .Values.metrics.serviceMonitor }}
- name: metrics
  secret:
    secretName: {{ include "rookery.metricsSecret" . }}
    defaultMode: 0440
{{- end }}
{{- with .Values.extraVolumes }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{/* Where a node mounts all of its volumes. */}}
{{- define "rookery.nodeMounts" -}}
- name: data
  mountPath: /var/lib/rookery
- name: config
  mountPath: /etc/rookery
  readOnly: true
{{ include "rookery.secretMounts" . }}
{{- if .Values.tls.enabled }}
- name: tls
  mountPath: /run/secrets/tls
  readOnly: true
{{- end }}
{{- if .Values.tls.clientCaSecret }}
- name: client-ca
  mountPath: /run/secrets/client-ca
  readOnly: true
{{- end }}
{{- if (.Values.archive | default dict).url }}
- name: archive-credentials
  mountPath: /run/secrets/archive-credentials
  readOnly: true
{{- end }}
{{- if .Values.metrics.serviceMonitor }}
- name: metrics
  mountPath: /run/secrets/metrics
  readOnly: true
{{- end }}
{{- with .Values.extraVolumeMounts }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{/* The service of the HTTP API: one of the names that its certificate has. */}}
{{- define "rookery.apiHost" -}}
{{- printf "%s-api.%s.svc" (include "rookery.name" .) .Release.Namespace }}
{{- end }}

{{/* The names in the API's certificate: a YAML list. localhost is for `kubectl port-forward`. */}}
{{- define "rookery.apiNames" -}}
{{- $name := include "rookery.name" . -}}
- {{ $name }}-api
- {{ $name }}-api.{{ .Release.Namespace }}
- {{ include "rookery.apiHost" . }}
- "*.{{ $name }}-peers.{{ .Release.Namespace }}.svc"
- localhost
{{- end }}

{{- define "rookery.backupClaim" -}}
{{- (.Values.backup | default dict).existingClaim | default (printf "%s-backups" (include "rookery.name" .)) }}
{{- end }}

{{/* How long a terminating pod keeps serving before it drains, seconds. */}}
{{- define "rookery.drainDelay" -}}
{{- if kindIs "invalid" .Values.drain.delaySeconds }}
{{- or (eq .Values.service.type "LoadBalancer") .Values.ingress.enabled | ternary 15 0 }}
{{- else }}
{{- int .Values.drain.delaySeconds }}
{{- end }}
{{- end }}

{{/*
Not empty if Helm can read the cluster, unlike `helm template` and Argo CD. With a connection, even an empty list has a
kind.
*/}}
{{- define "rookery.connected" -}}
{{- if lookup "v1" "Service" .Release.Namespace "" }}true{{ end }}
{{- end }}

{{/* The names of all nodes: a YAML list. */}}
{{- define "rookery.nodes" -}}
{{- range until (int .Values.replicas) }}
- {{ include "rookery.name" $ }}-{{ . }}
{{- end }}
{{- end }}

{{/* The DNS name of a pod, ready or not: call with (list . ORDINAL). */}}
{{- define "rookery.host" -}}
{{- $root := first . }}
{{- $name := include "rookery.name" $root }}
{{- printf "%s-%v.%s-peers.%s.svc" $name (last .) $name $root.Release.Namespace }}
{{- end }}

{{/* A quantity such as 10Gi in bytes, to compare quantities that are written differently. */}}
{{- define "rookery.bytes" -}}
{{- $unit := regexFind "[A-Za-z]*$" . }}
{{- $bytes := trimSuffix $unit . | float64 }}
{{- $factor := hasSuffix "i" $unit | ternary 1024.0 1000.0 }}
{{- range until (index (dict "" 0 "K" 1 "M" 2 "G" 3 "T" 4 "P" 5 "E" 6) (trimSuffix "i" $unit | upper)) }}
{{- $bytes = mulf $bytes $factor }}
{{- end }}
{{- printf "%.0f" $bytes }}
{{- end }}
