{{- $name := include "rookery.name" . }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels:
    {{- include "rookery.labels" . | nindent 4 }}
    app.kubernetes.io/component: node
  {{- $annotations := dict "rookery/replicas" (toString .Values.replicas) }}
  {{- with include "rookery.recovered" . }}
  {{- $_ := set $annotations "rookery/recovered" . }}
  {{- end }}
  {{- with (.Values.backup | default dict).restore }}
  {{- $_ := set $annotations "rookery/restore" . }}
  {{- end }}
  annotations:
    {{- toYaml $annotations | nindent 4 }}
spec:
  replicas: {{ empty .Values.recover | ternary .Values.replicas 0 }}
  serviceName: {{ $name }}-peers
  # Nodes need each other to become ready: started one after the other, they would wait forever.
  podManagementPolicy: Parallel
  minReadySeconds: {{ .Values.minReadySeconds }}
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: {{ .Values.persistence.whenDeleted }}
    # Nodes that are stopped for `recover` start again, and need their data.
    whenScaled: {{ empty .Values.recover | ternary .Values.persistence.whenScaled "Retain" }}
  selector:
    matchLabels:
      {{- include "rookery.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "rookery.podLabels" (list . "rookery.selector" .Values.podLabels) | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      {{- with .Values.serviceAccountName }}
      serviceAccountName: {{ . }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      # Time for the drain, and half a minute to hand leadership over and to close files.
      terminationGracePeriodSeconds: {{ add (include "rookery.drainDelay" .) .Values.drain.timeoutSeconds 30 }}
      securityContext:
        {{- toYaml .Values.podSecurityContext | nindent 8 }}
      {{- with .Values.nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      topologySpreadConstraints:
        {{- if .Values.topologySpreadConstraints }}
        {{- toYaml .Values.topologySpreadConstraints | nindent 8 }}
        {{- else }}
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- include "rookery.selector" . | nindent 14 }}
        {{- end }}
      affinity:
        {{- if .Values.affinity }}
        {{- toYaml .Values.affinity | nindent 8 }}
        {{- else }}
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    {{- include "rookery.selector" . | nindent 20 }}
        {{- end }}
      {{- with .Values.initContainers }}
      initContainers:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: rookery
          image: {{ include "rookery.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [serve, --config, /etc/rookery/rookery.toml]
          env:
            {{- include "rookery.environment" . | nindent 12 }}
          ports:
            {{- range $port := include "rookery.ports" . | fromYamlArray }}
            - name: {{ $port.name }}
              containerPort: {{ $port.port }}
            {{- end }}
            - name: api
              containerPort: 18083
            - name: peer
              containerPort: 17883
          # Forming the cluster may have to wait for volumes and images, and for a majority.
          startupProbe:
            httpGet:
              path: /startupz
              port: api
              scheme: HTTPS
            periodSeconds: 1
            failureThreshold: 900
          readinessProbe:
            httpGet:
              path: /readyz{{ if include "rookery.standby" . }}?standby=true{{ end }}
              port: api
              scheme: HTTPS
            periodSeconds: 2
            timeoutSeconds: 3
            failureThreshold: 4
          livenessProbe:
            httpGet:
              path: /livez
              port: api
              scheme: HTTPS
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # Disconnects the clients; the node stays a member and keeps its data.
          lifecycle:
            preStop:
              exec:
                command:
                  - rookery
                  - node
                  - drain
                  - --delay={{ include "rookery.drainDelay" . }}s
                  - --rate={{ int .Values.drain.rate }}
                  - --timeout={{ .Values.drain.timeoutSeconds }}s
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            {{- toYaml .Values.containerSecurityContext | nindent 12 }}
          volumeMounts:
            {{- include "rookery.nodeMounts" . | nindent 12 }}
        {{- with .Values.extraContainers }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      volumes:
        - {{- include "rookery.configVolume" . | nindent 10 }}
        {{- include "rookery.secretVolumes" . | nindent 8 }}
        {{- with include "rookery.nodeVolumes" . | fromYamlArray }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.persistence.size }}
