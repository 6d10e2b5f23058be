{{- /*
Evens out the connections once all pods of an upgrade are ready. It disconnects no client if they already are even. The job
may read the StatefulSet, and nothing else.
*/}}
{{- $rebalance := .Values.rebalance | default dict }}
{{- if and $rebalance.enabled (not .Values.recover) (not (include "rookery.standby" .)) }}
{{- $set := include "rookery.name" . }}
{{- $name := printf "%s-rebalance" $set }}
{{- $annotations := dict "helm.sh/hook" "post-upgrade" "helm.sh/hook-weight" "4" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
{{- $metadata := dict "name" $name "labels" (include "rookery.labels" . | fromYaml) "annotations" $annotations | toYaml | nindent 2 }}
apiVersion: v1
kind: ServiceAccount
metadata: {{- $metadata }}
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- $metadata }}
rules:
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [{{ $set | quote }}]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{- $metadata }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $name }}
subjects:
  - kind: ServiceAccount
    name: {{ $name }}
    namespace: {{ .Release.Namespace }}
---
{{- /* With `--reuse-values`, a release of an older chart has no defaults for these. */}}
{{- $v := mergeOverwrite (dict "rate" 1000 "tolerancePercent" 5 "timeoutSeconds" 1800) $rebalance }}
{{- $delay := dig "delaySeconds" 15 $rebalance }}
{{- $api := include "rookery.asAdministrator" . | fromYamlArray }}
{{- $perNode := add (include "rookery.drainDelay" .) .Values.drain.timeoutSeconds .Values.minReadySeconds 60 }}
{{- $rollout := printf "--timeout=%vs" (max 900 (mul .Values.replicas $perNode)) }}
{{- $commands := list
    (list "chart" "await-rollout" $set $rollout (printf "--delay=%vs" (int $delay)))
    (concat (list "cluster" "status" "--wait" (printf "--nodes=%v" .Values.replicas) "--timeout=4m") $api)
    (concat (list "cluster" "rebalance" (printf "--rate=%v" (int $v.rate)) (printf "--tolerance=%v" (int $v.tolerancePercent))
        (printf "--timeout=%vs" (int $v.timeoutSeconds))) $api) }}
{{- /* A rebalance that is interrupted (4) early is retried. A stalled one is not: that would only disconnect more clients. */}}
{{- $pod := include "rookery.commandPod" (dict "root" . "commands" $commands "credentials" true "serviceAccount" $name
    "retryOn" "4,7" "ignoreFailure" (not $rebalance.failOnError)) }}
{{ include "rookery.hookJob" (dict "root" . "name" "rebalance" "hook" "post-upgrade" "weight" 5 "backoffLimit" 0 "ttl" 15 "pod" $pod) }}
{{- end }}
