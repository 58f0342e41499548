# Build the image from the repository's Dockerfile and push it to your registry.
image:
  repository: outbox-relay
  tag: 0.1.0
  pullPolicy: IfNotPresent
imagePullSecrets: []

# The relay's configuration; see "outbox-relay config example". name, source, tables and kafka are required.
# The chart sets http.address, and has defaults for checkpoint.path and limits.spool_dir. A change replaces the pods.
config:
  log: {format: json}

# 2 adds a standby, which needs config.checkpoint.store: mysql or kafka unless the relay polls.
replicas: 1
# Overrides the default: Recreate for one replica, and a rolling update without a gap for more.
strategy: {}

# Secrets in the release's namespace. Each key becomes the file /run/secrets/outbox-relay/SECRET/KEY.
existingSecrets: []

# Holds spooled transactions (config.limits.spool is 10GiB). With the file store and one replica it is a
# PersistentVolumeClaim that holds the checkpoint, and "helm uninstall" keeps it. Otherwise it is an emptyDir.
storage:
  size: 12Gi
  className: ""
  existingClaim: ""

# Runs one command, such as [checkpoint, show], with the relay's configuration, secrets and volume.
# The relay is STOPPED for as long as this is set.
job:
  args: []

port: 9733
service:
  enabled: true
# Only with more than one replica.
podDisruptionBudget:
  enabled: true

# These two need the Prometheus Operator. labels are for its selectors.
podMonitor:
  enabled: false
  interval: 15s
  # Needed with config.http.tls, such as {serverName: orders-relay, ca: {secret: {name: orders-tls, key: ca.crt}}}.
  tlsConfig: {}
  labels: {}
prometheusRule:
  enabled: false
  labels: {}
  # Names of alerts to leave out.
  disabled: []
  # Where you serve docs/runbook.md. It gives each alert a runbook_url.
  runbookURL: ""

resources:
  requests: {cpu: 100m, memory: 96Mi}
  limits: {memory: 256Mi}
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  fsGroup: 65532
  seccompProfile: {type: RuntimeDefault}
# An existing account, for example one that is bound to a cloud role.
serviceAccountName: ""
priorityClassName: ""
env: []
podLabels: {}
podAnnotations: {}
nodeSelector: {}
tolerations: []
# Overrides the default, which prefers a different node for each replica.
affinity: {}
