# The values of the chart. `scripts/test helm values` copies the comment above a value into README.md.

# The number of nodes: 1, or an odd number, since an even number adds no fault tolerance. New nodes join
# automatically; on a scale-down, nodes are decommissioned before their pods are deleted.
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
# Image pull secrets: [{name: …}].
imagePullSecrets: []

# Overrides the generated resource name. Do not change it after installation.
fullnameOverride: ""

# Labels added to all resources and pods.
commonLabels: {}

# Rookery's own configuration (TOML), for everything that the other values do not set: `rookery config example`
# prints every key. The other values override it.
config: ""

configCheck:
  # Before a rollout, a job checks `config`, `auth.rules` and `definitions.file` with the new image. If they are invalid,
  # the upgrade fails and no pod is touched. Disable it for an upgrade that creates a Secret which extraEnv needs
  # for a valid config.
  enabled: true

auth:
  # Allow unauthenticated clients to publish and subscribe.
  allowAnonymous: false
  # The first user, who may publish and subscribe everywhere; its password is in the secret. The installation creates
  # it, and an upgrade restores it if it was removed or changed. Empty: none.
  user: rookery
  # Additional usernames. An upgrade adds those that are missing, and sets their passwords from the secret; it removes
  # none. A rollback removes those that later revisions added.
  users: []
  # An existing Secret with their passwords, keyed by username.
  usersSecret: ""
  # ACL rules; the first match wins: ["allow user alice publish,subscribe home/#"]. If there are
  # any, an upgrade or rollback replaces all rules of the cluster by these and the first user's. Empty: an upgrade does
  # not change rules.
  rules: []

# Streams by name, such as {chat: {filters: ["chat/#"], maxAge: 30d}}, with the options maxAge, maxBytes, maxPerTopic
# and dedupWindow. Every install, upgrade and rollback applies them, with the defaults for omitted options. Removing an
# entry does not delete the stream.
streams: {}
# Work queues by name, such as {jobs: {filters: ["jobs/#"]}}, with the options maxAttempts, ackTimeout, backoff,
# prefetch, maxMessages, maxBytes, orderBy, explicitAck and dedupWindow. They are applied like streams. Removing an entry
# does not delete the queue.
queues: {}

definitions:
  # The text of a file for `rookery apply`, as in --set-file definitions.file=cluster.toml. Every install, upgrade and
  # rollback applies it. It cannot be combined with `streams` or `queues`.
  file: ""
  # An existing Secret with the passwords that the file refers to, mounted at /run/secrets/definitions.
  secret: ""
  # Remove what the file does not list, for the sections that it has.
  prune: false
  # Allow changes that discard stored messages. Otherwise they fail the upgrade.
  discardMessages: false
  # Also set the passwords of users that already have one.
  updatePasswords: false

# An existing Secret with the keys join-secret (at least 32 characters, with which pods join the cluster), api-token (with
# which the chart's jobs administer it) and password (the first user's). Empty: the chart creates and keeps one.
existingSecret: ""

api:
  # The HTTP API on port 18083 always uses TLS, to protect API keys in transit.
  tls:
    # A secret with tls.crt and tls.key for the name of its service, such as rookery-api.mqtt.svc, and ca.crt, the CA
    # that signed it. Empty: cert-manager creates it, or else the chart.
    existingSecret: ""
    certManager:
      # Your own issuer, {name: …, kind: ClusterIssuer}: public CAs do not sign cluster-internal names.
      issuerRef: {}
  service:
    # Annotations of the API Service, for example to make an ingress controller use HTTPS to the backend.
    annotations: {}

dashboard:
  ingress:
    # An Ingress for the dashboard and the HTTP API, without /metrics. Its backend speaks only HTTPS.
    enabled: false
    className: ""
    annotations: {}
    # Required, such as rookery.example.org.
    host: ""
    # A secret with the certificate of the host. Required without allowPlaintext.
    tlsSecret: ""

# Allows a LoadBalancer or NodePort Service with listeners.tcp or listeners.ws, and an Ingress without tlsSecret. Passwords
# and API keys then cross the network unencrypted, unless the load balancer or the ingress controller terminates TLS.
allowPlaintext: false

# The address on which nodes listen. Use "[::]" for IPv6 or dual-stack pods.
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
  # MQTT over TLS on port 8883, and over secure WebSocket on 8084.
  enabled: false
  # A TLS Secret (`kubectl create secret tls`). Empty: cert-manager creates it. Renewed
  # certificates need no restart.
  existingSecret: ""
  certManager:
    # The issuer that signs the certificate: {name: …, kind: ClusterIssuer}.
    issuerRef: {}
    # The DNS names that clients connect to. Empty: the Service's names, which public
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
  # ClusterIP for in-cluster clients; LoadBalancer or NodePort for external access, with tls.enabled and without
  # listeners.tcp and listeners.ws.
  type: ClusterIP
  annotations: {}
  loadBalancerClass: ""
  # Networks that may connect through the load balancer.
  loadBalancerSourceRanges: []
  # With a LoadBalancer or NodePort. Local preserves client source IPs, which login throttling and bans depend on, but
  # only Kubernetes nodes with a pod accept traffic. With Cluster all of them do, but source IPs are lost
  # unless the PROXY protocol is used.
  externalTrafficPolicy: Local
  # The Service port of each listener.
  ports:
    mqtt: 1883
    ws: 8083
    mqtts: 8883
    wss: 8084
  # Fixed node ports, such as {mqtts: 30883}. Kubernetes assigns the others.
  nodePorts: {}

ingress:
  # An Ingress for MQTT over WebSocket; requires listeners.ws, which a LoadBalancer or NodePort Service then omits.
  enabled: false
  # Addresses or networks of the ingress controller's pods, and of HTTP proxies in front of it. Anything in them can claim
  # any client address. Empty: all these clients have the address of the ingress, also for bans and login throttling.
  trustedProxies: []
  # The header in which the controller reports the client address: x-forwarded-for or forwarded.
  forwardedHeader: x-forwarded-for
  className: ""
  # Most controllers close an idle connection after a minute: raise their timeout here above the clients' keep-alive.
  annotations: {}
  host: mqtt.example.org
  # A secret with the certificate of the host. Required without allowPlaintext.
  tlsSecret: ""

persistence:
  # The size of each node's volume, for its log and state. Backlogs, streams and work queues may use half of it. An
  # upgrade cannot change it.
  size: 10Gi
  # Empty: the default StorageClass. Storage that does not honor fsync can lose messages.
  storageClass: ""
  # What happens to the volumes when the release is uninstalled, or the StatefulSet deleted.
  whenDeleted: Retain
  # What happens to the volumes of pods that a scale-down removes. With Delete, `kubectl scale --replicas=0` deletes
  # all data.
  whenScaled: Retain

# Disaster recovery after a majority of the volumes is permanently lost (docs/how-to/recover.md). While it is set, no node
# runs. The name of a node, such as rookery-2: rebuilds the cluster from its volume. dry-run: reports how recent
# the data on each remaining volume is.
recover: ""

archive:
  # Archive the cluster continuously to s3://BUCKET/PREFIX, az://CONTAINER/PREFIX or gs://BUCKET/PREFIX. Empty: disabled.
  url: ""
  # The Secret with the bucket's credentials, and optionally its endpoint, region and account
  # (docs/reference/archive-storage.md). Rotated credentials need no restart. Empty: the release's name with the suffix -archive.
  existingSecret: ""
  # Authenticate as serviceAccountName instead of with a key: IRSA or Pod Identity on EKS, or workload identity on AKS or GKE.
  workloadIdentity: false
  # Follow the archive instead of forming a cluster. Users, definitions and backups are left alone while this is set, so
  # unset it after a promotion. Unsetting it earlier forms an empty cluster.
  standby: false

backup:
  # Scheduled backups, as file name and cron expression (UTC), such as {hour: "0 * * * *", night:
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
  # An existing PersistentVolumeClaim to use instead.
  existingClaim: ""
  # Containers that run after each backup, to copy it elsewhere. They mount the volume `backups`.
  containers: []

drain:
  # How long a terminating pod keeps serving before it drains, so that load balancers stop sending it clients first,
  # seconds. null: 15 with a LoadBalancer or an ingress, otherwise 0.
  delaySeconds: null
  # How many clients per second a pod disconnects before it stops, to avoid a reconnect storm.
  rate: 1000
  # The drain timeout, after which the remaining clients are disconnected at once.
  timeoutSeconds: 90

rebalance:
  # Runs `rookery cluster rebalance` after every upgrade, once all pods are ready. It disconnects clients only if the
  # connections are uneven, as they are after scaling up or a rolling restart.
  enabled: false
  # How long to wait after the rollout, so that load balancers add the new pods first, seconds.
  delaySeconds: 15
  # The maximum number of disconnects per second in the whole cluster.
  rate: 1000
  # The allowed deviation of a node from its share of the clients.
  tolerancePercent: 5
  # The rebalance ends after this time, even if the connections are still uneven.
  timeoutSeconds: 1800
  # Whether the upgrade fails if the connections remain uneven.
  failOnError: false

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
  # Allows only one eviction at a time.
  enabled: true

networkPolicy:
  # Restricts the cluster port to the pods of this release.
  enabled: true
  # NetworkPolicy peers that may reach the MQTT ports. Empty: any source.
  clients: []
  # NetworkPolicy peers that may reach the HTTP API. Empty: all pods in the cluster.
  api: []

metrics:
  # A ServiceMonitor for the Prometheus operator, and a Secret with a token that grants access only to metrics.
  serviceMonitor: false
  # A PrometheusRule with the alerts.
  prometheusRule: false
  # A ConfigMap with the Grafana dashboard, for Grafana's sidecar.
  dashboard: false
  # Labels of the ServiceMonitor and PrometheusRule, such as {release: prometheus}.
  labels: {}
  # The scrape interval, such as 30s. Empty: the Prometheus default.
  interval: ""
  # The scrape timeout, such as 10s. Empty: the Prometheus default.
  scrapeTimeout: ""

test:
  # Where `helm test` publishes and subscribes as the first user, such as mqtts://mqtt.example.org. Empty: on the nodes,
  # if they can be reached without TLS or have a certificate for names within Kubernetes; otherwise it only checks
  # whether they are healthy.
  url: ""
  # A secret with ca.crt, the CA that signed the certificate there. Empty: a public one.
  caSecret: ""

# Extra annotations for the broker pods.
podAnnotations: {}
podLabels: {}
jobs:
  # Extra annotations for Job pods. A service mesh sidecar can keep a Job from completing; to disable injection:
  # {sidecar.istio.io/inject: "false"}.
  podAnnotations: {}
  podLabels: {}
# For all pods, including those of jobs. OpenShift assigns its own UIDs and GIDs: there, set runAsUser, runAsGroup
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
# Replaces the default soft pod anti-affinity.
affinity: {}
# Replaces the default, which spreads pods across zones where possible.
topologySpreadConstraints: []
priorityClassName: ""
# Its token is never mounted: the broker does not talk to Kubernetes.
serviceAccountName: ""
# Such as {name: ROOKERY__LOG__LEVEL, value: debug}. Overrides what the chart itself sets.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
# Extra init containers.
initContainers: []
# Sidecar containers.
extraContainers: []
# Extra manifests to deploy with the release. They may contain templates, such as {{ .Release.Name }}.
extraObjects: []
