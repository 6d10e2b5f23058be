# The values of the chart. `scripts/test helm values` copies the comment above a value into docs/how-to/helm.md.

# The number of nodes: 1, or an odd number, since an even one survives no more losses than the next lower one. New
# nodes join by themselves; surplus ones are removed from the cluster before their pods are deleted.
replicas: 3

image:
  # The registry of the image, such as registry.example.org; it may be part of the repository instead.
  registry: ""
  # The image that you have built and pushed (docs/how-to/install.md).
  repository: rookery
  # Empty: the chart's appVersion.
  tag: ""
  # sha256:…; it overrides the tag.
  digest: ""
  pullPolicy: IfNotPresent
# Names of secrets for the registry: [{name: …}].
imagePullSecrets: []

# The name of all objects, instead of one made from the release's name. Never change it later.
fullnameOverride: ""

# Labels of all objects and pods.
commonLabels: {}

# Rookery's own configuration (TOML), for everything that the other values do not set: `rookery config example`
# prints every key. The other values override it.
config: ""

configCheck:
  # Before a rollout, a job checks `config` and `auth.rules` with the new image. If they are invalid, the upgrade fails
  # and no pod is touched. Disable it for an upgrade that creates a Secret which extraEnv needs for a valid config.
  enabled: true

auth:
  # Let anyone who reaches the broker publish and subscribe.
  allowAnonymous: false
  # The first user, who may publish and subscribe everywhere; its password is in the secret. The installation creates
  # it, and an upgrade restores it if it was removed or changed. Empty: none.
  user: rookery
  # More users, by name. An upgrade adds those that are missing, and sets their passwords from the secret; it removes
  # none. A rollback removes those that later revisions added.
  users: []
  # Your secret with the password of each of these users, under the user's name.
  usersSecret: ""
  # Rules for what they may do; the first match decides: ["allow user alice publish,subscribe home/#"]. If there are
  # any, an upgrade or rollback replaces all rules of the cluster by these and the first user's. Empty: an upgrade does
  # not change rules.
  rules: []

# Streams by name, such as {chat: {filters: ["chat/#"], maxAge: 30d, maxBytes: 2GiB}}. Every install, upgrade and
# rollback applies them, with the defaults for omitted options. Removing an entry does not delete the stream.
streams: {}
# Work queues by name, such as {jobs: {filters: ["jobs/#"]}}, with the options maxAttempts, ackTimeout, backoff,
# prefetch, maxMessages and maxBytes. They are applied like streams. Removing an entry does not delete the queue.
queues: {}

# Your secret with the keys join-secret (at least 32 characters, with which pods join the cluster), api-token (with
# which the chart's jobs administer it) and password (the first user's). Empty: the chart creates and keeps one.
existingSecret: ""

api:
  # The HTTP API on port 18083 accepts only TLS, so that nobody on the network can read a key.
  tls:
    # A secret with tls.crt and tls.key for the name of its service, such as rookery-api.mqtt.svc, and ca.crt, the CA
    # that signed it. Empty: cert-manager creates it, or else the chart.
    existingSecret: ""
    certManager:
      # Your own issuer, {name: …, kind: ClusterIssuer}: public ones do not sign names within Kubernetes.
      issuerRef: {}
  service:
    # For the Service of the API, such as the annotations that tell an ingress controller to use TLS towards it.
    annotations: {}

dashboard:
  ingress:
    # An Ingress for the dashboard and the HTTP API, without /metrics. Its backend speaks only HTTPS.
    enabled: false
    className: ""
    annotations: {}
    # Required, such as rookery.example.org.
    host: ""
    # A secret with the certificate of the host. Empty: no TLS, so API tokens are readable on the network.
    tlsSecret: ""

# The address on which nodes listen. Use "[::]" if pods have IPv6 addresses, alone or besides others.
bindAddress: 0.0.0.0

listeners:
  # MQTT on port 1883.
  tcp: true
  # MQTT over WebSocket on port 8083, path /mqtt.
  ws: true
  # Origins of web pages that may connect over WebSocket, such as https://chat.example.org; "*" for any. Empty: pages
  # from the host that they connect to.
  allowedOrigins: []

tls:
  # MQTT over TLS on port 8883, and over WebSocket in TLS on 8084.
  enabled: false
  # A secret with tls.crt and tls.key, as `kubectl create secret tls` makes it. Empty: cert-manager creates it. Renewed
  # certificates need no restart.
  existingSecret: ""
  certManager:
    # The issuer that signs the certificate: {name: …, kind: ClusterIssuer}.
    issuerRef: {}
    # The names in the certificate, by which clients reach the broker. Empty: those of its service, which public
    # issuers do not sign.
    dnsNames: []
  # A secret with ca.crt: the CA certificates that verify clients' certificates. Empty: clients are not asked for one.
  clientCaSecret: ""
  # Refuse clients without a certificate.
  requireClientCertificate: false

proxyProtocol:
  # Clients connect through a load balancer that sends their addresses with the PROXY protocol. Nothing else may connect
  # then, except to listeners.ws with ingress.enabled: an ingress does not use it.
  enabled: false
  # Addresses or networks of the load balancer, such as 10.0.0.0/8.
  trusted: []

service:
  # What clients connect to: ClusterIP within Kubernetes, LoadBalancer or NodePort from outside.
  type: ClusterIP
  annotations: {}
  loadBalancerClass: ""
  # Networks that may connect through the load balancer.
  loadBalancerSourceRanges: []
  # With a LoadBalancer or NodePort. Local: nodes see the addresses of clients, which delays after failed log-ins and
  # bans depend on; machines without a pod accept no clients. Cluster: all machines accept clients, but nodes see the
  # machines' addresses, unless the PROXY protocol is used.
  externalTrafficPolicy: Local
  # The ports on which clients reach the listeners.
  ports:
    mqtt: 1883
    ws: 8083
    mqtts: 8883
    wss: 8084
  # The ports on every machine, such as {mqtts: 30883}. Kubernetes chooses the others.
  nodePorts: {}

ingress:
  # An ingress for web pages, over WebSocket; needs listeners.ws.
  enabled: false
  # Addresses or networks of the ingress controller's pods, and of HTTP proxies in front of it. Anything in them can claim
  # any client address. Empty: all these clients have the address of the ingress, also for bans and failed log-ins.
  trustedProxies: []
  # The header in which the controller reports the client address: x-forwarded-for or forwarded.
  forwardedHeader: x-forwarded-for
  className: ""
  # Most controllers close an idle connection after a minute: raise their timeout here above the clients' keep-alive.
  annotations: {}
  host: mqtt.example.org
  # A secret with the certificate of the host. Empty: no TLS.
  tlsSecret: ""

persistence:
  # The size of each node's volume, for its log and state. Backlogs, streams and work queues may use half of it. An
  # upgrade cannot change it.
  size: 10Gi
  # Empty: the default of the cluster. A disk that acknowledges before it has written loses messages.
  storageClass: ""
  # What happens to the volumes when the release is uninstalled, or the StatefulSet deleted.
  whenDeleted: Retain
  # What happens to the volumes of pods that a scale-down removes. With Delete, `kubectl scale --replicas=0` deletes
  # all data.
  whenScaled: Retain

# For when most of the nodes are lost for good with their volumes (docs/how-to/recover.md). While it is set, no node
# runs. The name of a node, such as rookery-2: a new cluster is made from the data on its volume. dry-run: prints for
# every volume that is left how recent its data is.
recover: ""

backup:
  # Regular backups: the name of the file and the schedule (cron, UTC), such as {hour: "0 * * * *", night:
  # "30 2 * * *"}. Empty: none.
  schedules: {}
  # How many backups each schedule keeps. The volume needs room for one more. Backups of other clusters are never deleted.
  keep: 5
  # Install the release from a scheduled backup: the name of a schedule for its newest one, or a file name. The release
  # must have no data volumes. The value may stay set afterwards.
  restore: ""
  # The size of the volume for backups, which stays when the release is uninstalled.
  size: 10Gi
  storageClass: ""
  # Your own volume claim instead.
  existingClaim: ""
  # Containers that run after each backup, to copy it elsewhere. They mount the volume `backups`.
  containers: []

drain:
  # How long a terminating pod keeps serving before it drains, so that load balancers stop sending it clients first,
  # seconds. null: 15 with a LoadBalancer or an ingress, otherwise 0.
  delaySeconds: null
  # How many clients per second a pod disconnects before it stops, so that they do not reach the others all at once.
  rate: 1000
  # How long that may take, seconds. Then the remaining clients are disconnected at once.
  timeoutSeconds: 90

# How long a new pod has to be ready before the next one is replaced, seconds.
minReadySeconds: 10

resources:
  requests:
    cpu: 250m
    memory: 512Mi
  limits:
    cpu: "4"
    # A node refuses clients before it reaches this. Every node holds all sessions and retained messages in memory.
    memory: 2Gi

podDisruptionBudget:
  # Lets one node at a time be evicted.
  enabled: true

networkPolicy:
  # Lets only the pods of this release talk to the port between nodes.
  enabled: true
  # Who may connect as a client: peers of a NetworkPolicy. Empty: everyone.
  clients: []
  # Who may connect to the HTTP API. Empty: all pods of this Kubernetes.
  api: []

metrics:
  # A ServiceMonitor for the Prometheus operator.
  serviceMonitor: false
  # Its alerts, as a PrometheusRule.
  prometheusRule: false
  # A ConfigMap with the dashboard, which Grafana's sidecar finds.
  dashboard: false
  # Labels by which your Prometheus finds the first two, such as {release: prometheus}.
  labels: {}
  # How often Prometheus scrapes, such as 30s. Empty: its default.
  interval: ""
  # How long it waits for a response, such as 10s. Empty: its default.
  scrapeTimeout: ""

test:
  # Where `helm test` publishes and subscribes as the first user, such as mqtts://mqtt.example.org. Empty: on the nodes,
  # if they can be reached without TLS or have a certificate for names within Kubernetes; otherwise it only checks
  # whether they are healthy.
  url: ""
  # A secret with ca.crt, the CA that signed the certificate there. Empty: a public one.
  caSecret: ""

# For the nodes' pods, besides the chart's own.
podAnnotations: {}
podLabels: {}
jobs:
  # The same for the chart's jobs. The containers that a service mesh adds may keep them from ending; without these:
  # {sidecar.istio.io/inject: "false"}.
  podAnnotations: {}
  podLabels: {}
# For all pods, including those of jobs. OpenShift chooses users and groups by itself: there, set runAsUser, runAsGroup
# and fsGroup to null.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
# For all containers of the chart. The broker needs no privileges.
containerSecurityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
nodeSelector: {}
tolerations: []
# Replaces the default, which prefers different machines for the nodes.
affinity: {}
# Replaces the default, which prefers different zones for them.
topologySpreadConstraints: []
priorityClassName: ""
# Its token is never mounted: the broker does not talk to Kubernetes.
serviceAccountName: ""
# Such as {name: ROOKERY__LOG__LEVEL, value: debug}. Overrides what the chart itself sets.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
# Containers that run before the node's.
initContainers: []
# Containers that run beside it.
extraContainers: []
# Your own objects that belong to the release. They may contain templates, such as {{ .Release.Name }}.
extraObjects: []
