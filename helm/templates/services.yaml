{{- $name := include "rookery.name" . }}
{{- $ports := include "rookery.servicePorts" . | fromYamlArray }}
# For clients: routes to the nodes that are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels:
    {{- include "rookery.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  {{- if ne .Values.service.type "ClusterIP" }}
  externalTrafficPolicy: {{ .Values.service.externalTrafficPolicy }}
  {{- end }}
  {{- if eq .Values.service.type "LoadBalancer" }}
  {{- with .Values.service.loadBalancerClass }}
  loadBalancerClass: {{ . }}
  {{- end }}
  {{- with .Values.service.loadBalancerSourceRanges }}
  loadBalancerSourceRanges:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- end }}
  selector:
    {{- include "rookery.selector" . | nindent 4 }}
  ports:
    {{- range $port := $ports }}
    - name: {{ $port.name }}
      port: {{ index $.Values.service.ports $port.name }}
      targetPort: {{ $port.name }}
      {{- with index $.Values.service.nodePorts $port.name }}
      nodePort: {{ . }}
      {{- end }}
    {{- end }}
{{- if include "rookery.hasWsService" . }}
---
# For the Ingress, which terminates TLS.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-ws
  labels:
    {{- include "rookery.labels" . | nindent 4 }}
spec:
  selector:
    {{- include "rookery.selector" . | nindent 4 }}
  ports:
    - name: ws
      port: {{ .Values.service.ports.ws }}
      targetPort: ws
{{- end }}
---
# For Prometheus and for operators. Only the dashboard's Ingress exposes it.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-api
  labels:
    {{- include "rookery.labels" . | nindent 4 }}
    app.kubernetes.io/component: api
  {{- with dig "service" "annotations" dict .Values.api }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  selector:
    {{- include "rookery.selector" . | nindent 4 }}
  ports:
    - name: api
      port: 18083
      targetPort: api
      appProtocol: https
---
# Gives each pod a DNS name, with which the nodes find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-peers
  labels:
    {{- include "rookery.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "rookery.selector" . | nindent 4 }}
  ports:
    - name: peer
      port: 17883
      targetPort: peer
    - name: api
      port: 18083
      targetPort: api
