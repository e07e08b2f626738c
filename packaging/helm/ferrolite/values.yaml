# A whole number may stand for text. Quote it if it has a leading zero or a point: YAML reads 0123 as 83, and 2.0 as 2.

image:
  # Build the image and push it to your registry: see docs/install.md.
  repository: ferrolite
  tag: latest
  pullPolicy: IfNotPresent
imagePullSecrets: []

# Voting nodes; use an odd number. A change restarts none. Before you lower it, remove the nodes from the cluster.
replicas: 3
# Nodes without a vote and without a persistent volume, behind the service NAME-read.
readReplicas: 0

# Makes this release a set of `replicas` edge replicas of another cluster, without voters: see docs/edge.md.
# It then needs no clusterKey and no auth.joinAs.
follow:
  # Such as [https://db.example.com]. Decide before the first start: a volume of a voter cannot be reused.
  urls: []
  # USER:PASSWORD of a user with the permission replicate there.
  credentials: ""
  # Or a Secret with the entry follow.secret.
  existingSecret: ""

# Encrypts the traffic between nodes. Without either value, the first install generates a key in the Secret NAME-generated.
# Tools that only run `helm template`, such as Argo CD, would get a new key and password each time: set both existingSecret.
clusterKey:
  # The output of `ferrolite key`: --set-file clusterKey.value=cluster.key
  value: ""
  # A Secret with the entry cluster.key.
  existingSecret: ""

# Without users of your own, the first install generates the user admin. Its password is in the Secret NAME-generated.
auth:
  # true adds that user to an installed release, and false removes it.
  generate: null
  # The users and roles of the file of -auth. The chart only adds that everybody may ask /readyz, for the probes.
  # Helm checks the keys. After a wrong value, a running node keeps its old users and raises the alarm reload, and no pod starts.
  users: []
  # Or a Secret with the entry users.json, in which the user "*" has the permission "ready".
  existingSecret: ""
  # The user as whom nodes join and leave. Needs the permissions join, join-read-only and remove.
  joinAs: ""

# Lets the nodes start without users, so that whoever reaches the pods may do everything. To remove users, set this in an upgrade of its own first.
trustNetwork: false

# HTTPS for clients.
tls:
  # A Secret of the type kubernetes.io/tls.
  existingSecret: ""

backup:
  # The content of the file of -auto-backup: see docs/backups.md.
  config: {}
  # Or a Secret with the entry backup.json.
  existingSecret: ""

# The backup with which a new cluster begins. Set it beside `backup`, or pods that have lost all volumes wait for it.
restore:
  # The content of the file of -auto-restore: that of `backup`, with continue_if_missing: true for the first start.
  config: {}
  # Or a Secret with the entry restore.json.
  existingSecret: ""

# Kubernetes refuses to change these in an installed release.
persistence:
  size: 10Gi
  # Empty: the default class.
  storageClass: ""

service:
  type: ClusterIP
  port: 4001
  annotations: {}
  # PreferDualStack: IPv4 and IPv6. Empty: the cluster's primary family.
  ipFamilyPolicy: ""
clusterDomain: cluster.local

# Merged over the chart's probes, for example {periodSeconds: 10} or {httpGet: {path: /readyz}}.
# `exec`, `tcpSocket` or `grpc` replaces `httpGet`.
readinessProbe: {}
livenessProbe: {}
# Empty: there is none. Otherwise it is merged over the chart's liveness probe.
startupProbe: {}

# How long a stopping pod keeps serving while its clients move: see docs/cluster.md. The grace period is 60 s longer.
# 0 leaves the flag out, which an image older than 0.3.0 needs.
shutdownDelaySeconds: 5

# Of the StatefulSets. With {type: OnDelete}, a pod is updated only when you delete it.
updateStrategy: {}
# `helm upgrade` is refused if it would stop a voter that the quorum needs. This allows it.
allowDegradedUpgrade: false

# More flags of `ferrolite serve`: for all nodes, and for voting nodes only.
extraArgs: []
extraVoterArgs: []

# These go into the pods as they are.
env: []
envFrom: []
extraVolumes: []
extraVolumeMounts: []
serviceAccountName: ""
podAnnotations: {}
nodeSelector: {}
tolerations: []
# Empty: pods prefer different machines.
affinity: {}
# A node takes its memory budget from limits.memory. Without a limit it plans with half of the
# machine: set one, or pass -memory-budget.
resources:
  requests:
    cpu: 100m
    memory: 128Mi
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 1000
  runAsGroup: 1000
  fsGroup: 1000
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
