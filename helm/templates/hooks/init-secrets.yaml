{{- /*
Without a connection, the chart cannot reuse the values of its Secrets, and random ones would change with every
rendering. So it renders none, and this job creates those that are missing. It can neither read nor change a Secret.
*/}}
{{- $options := list }}
{{- if not .Values.existingSecret }}
{{- $options = append $options (printf "--credentials=%s" (include "rookery.secret" .)) }}
{{- end }}
{{- if .Values.metrics.serviceMonitor }}
{{- $options = append $options (printf "--metrics=%s" (include "rookery.metricsSecret" .)) }}
{{- end }}
{{- if not (or .Values.api.tls.existingSecret .Values.api.tls.certManager.issuerRef) }}
{{- $options = append $options (printf "--certificate=%s" (include "rookery.apiTlsSecret" .)) }}
{{- range include "rookery.apiNames" . | fromYamlArray }}
{{- $options = append $options (printf "--dns-name=%s" .) }}
{{- end }}
{{- end }}
{{- if and $options (not (include "rookery.connected" .)) }}
{{- $name := printf "%s-init-secrets" (include "rookery.name" .) }}
{{- $hook := "pre-install,pre-upgrade" }}
{{- $labels := include "rookery.labels" . | fromYaml }}
{{- $annotations := dict "helm.sh/hook" $hook "helm.sh/hook-weight" "-5" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
{{- $metadata := dict "name" $name "labels" $labels "annotations" $annotations | toYaml | nindent 2 }}
apiVersion: v1
kind: ServiceAccount
metadata: {{- $metadata }}
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- $metadata }}
rules:
  - apiGroups: [""]
    resources: [secrets]
    verbs: [create]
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
{{- /* Argo CD would prune a Secret that has the release's labels and is not in its manifests. */}}
{{- $kept := dict "argocd.argoproj.io/compare-options" "IgnoreExtraneous" "argocd.argoproj.io/sync-options" "Prune=false,Delete=false" }}
{{- $options = append $options (printf "--metadata=%s" (dict "labels" $labels "annotations" $kept | toJson)) }}
{{- $pod := include "rookery.commandPod" (dict "root" . "serviceAccount" $name
    "commands" (list (concat (list "chart" "create-secrets") $options))) }}
{{ include "rookery.hookJob" (dict "root" . "name" "init-secrets" "hook" $hook "weight" -4 "backoffLimit" 5 "ttl" 15 "pod" $pod) }}
{{- end }}
