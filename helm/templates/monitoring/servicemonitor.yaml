{{- if .Values.metrics.serviceMonitor }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "rookery.name" . }}
  labels:
    {{- include "rookery.labels" . | nindent 4 }}
    {{- with .Values.metrics.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: {{ .Chart.Name }}
      app.kubernetes.io/instance: {{ .Release.Name }}
      app.kubernetes.io/component: api
  endpoints:
    - port: api
      path: /metrics
      scheme: https
      authorization:
        credentials:
          name: {{ include "rookery.metricsSecret" . }}
          key: metrics-token
      {{- with .Values.metrics.interval }}
      interval: {{ . }}
      {{- end }}
      {{- with .Values.metrics.scrapeTimeout }}
      scrapeTimeout: {{ . }}
      {{- end }}
      relabelings:
        # Alerts and the dashboard treat a job as a cluster, and another namespace may have a release of this name.
        - targetLabel: job
          replacement: {{ .Release.Namespace }}/{{ .Release.Name }}
        # A pod keeps its name when it is replaced, but not its address.
        - sourceLabels: [__meta_kubernetes_pod_name]
          targetLabel: instance
      tlsConfig:
        ca:
          secret:
            name: {{ include "rookery.apiTlsSecret" . }}
            key: ca.crt
        # Pods are scraped by their addresses, which no certificate has.
        serverName: {{ include "rookery.apiHost" . }}
{{- end }}
