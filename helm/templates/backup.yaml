{{- $backup := .Values.backup | default dict }}
{{- $name := include "rookery.name" . }}
{{- $claim := dict "claimName" (include "rookery.backupClaim" .) }}
{{- $volumes := list (dict "name" "backups" "persistentVolumeClaim" $claim "mountPath" "/backups") }}
{{- $api := include "rookery.asAdministrator" . | fromYamlArray }}
{{- $list := list "backup" "ls" "/backups" }}
{{- if and $backup.schedules (not $backup.existingClaim) }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $name }}-backups
  labels:
    {{- include "rookery.labels" . | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
spec:
  accessModes: [ReadWriteOnce]
  {{- with $backup.storageClass }}
  storageClassName: {{ . }}
  {{- end }}
  resources:
    requests:
      storage: {{ $backup.size }}
---
# With WaitForFirstConsumer storage, a claim is pending until a pod uses it, and Helm and Argo CD wait for it.
{{- $pod := include "rookery.commandPod" (dict "root" . "commands" (list $list) "volumes" $volumes) }}
{{ include "rookery.oneOffJob" (dict "root" . "name" "bind-backups" "pod" $pod) }}
{{- end }}

{{- range $file, $schedule := $backup.schedules }}
{{- $path := printf "/backups/%s.backup" $file }}
{{- $save := concat (list "backup" $path (printf "--keep=%v" ($backup.keep | default 5))) $api }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}-backup-{{ $file }}
  labels:
    {{- include "rookery.labels" $ | nindent 4 }}
spec:
  schedule: {{ $schedule | quote }}
  timeZone: Etc/UTC
  concurrencyPolicy: Forbid
  {{- if include "rookery.standby" $ }}
  suspend: true
  {{- end }}
  jobTemplate:
    spec:
      backoffLimit: 2
      # The file belongs to another cluster. A retry would only add generations.
      podFailurePolicy:
        rules:
          - action: FailJob
            onExitCodes: { containerName: rookery, operator: In, values: [5] }
            # Required by the schema of Kubernetes 1.27.
            onPodConditions: []
      template:
        {{- include "rookery.commandPod" (dict "root" $ "commands" (list $save (list "backup" "check" $path) $list)
            "credentials" true "retryOn" "7" "volumes" $volumes "after" $backup.containers) | nindent 8 }}
{{- end }}

{{- with $backup.restore }}
{{- /* No node is ready yet, so the job calls the first pod. The certificate may name only the Service. */}}
{{- $restore := concat (list "chart" "restore" (printf "/backups/%s.backup" (trimSuffix ".backup" .))
    (printf "--api=https://%s:18083" (include "rookery.host" (list $ 0)))
    (printf "--server-name=%s" (include "rookery.apiHost" $))) (rest $api) }}
{{- $pod := include "rookery.commandPod" (dict "root" $ "commands" (list $restore) "credentials" true "retryOn" "4,6,7"
    "volumes" $volumes) }}
---
{{ include "rookery.oneOffJob" (dict "root" $ "name" "restore" "pod" $pod) }}
{{- end }}
