# Build the image with "make image" or the Dockerfile, and push it to your registry.
image:
  repository: outbox-relay
  # Defaults to the chart's appVersion.
  tag: ""
  # Such as sha256:0123... It takes precedence over the tag.
  digest: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# Objects are named RELEASE-relay. nameOverride replaces "relay" and the label app.kubernetes.io/name, and
# fullnameOverride replaces the whole name. Choose them before the first install, because they also name the volume.
nameOverride: ""
fullnameOverride: ""
# Labels for all objects and pods. They are not added to selectors, and cannot replace the labels that selectors use.
commonLabels: {}

# The relay's configuration; see "outbox-relay config example". name, source, tables and kafka are required.
# An entry of sources may have its own tables instead.
# The chart sets http.address, and has defaults for checkpoint.path and limits.spool_dir. A change replaces the pods.
config:
  log: {format: json}

# Divides config.sources among Deployments, such as {a: [shard1, shard2], b: [shard3]}. Each source must be in one group,
# and config.checkpoint.store must be mysql or kafka. replicas, resources and config.limits apply to each group.
groups: {}

# 2 adds a standby, which needs config.checkpoint.store: mysql or kafka. A relay that polls can do without a shared
# store, but the chart then turns its audit off.
replicas: 1
# Overrides the default: Recreate for one replica, and a rolling update without a gap for more.
strategy: {}

# Secrets in the release's namespace. Each key becomes the file /run/secrets/outbox-relay/SECRET/KEY.
# For Kerberos, put the keytab and krb5.conf in one, and name both files in config.kafka.sasl.kerberos.
existingSecrets: []
# More volumes, such as a CSI secret store, and where the relay mounts them.
extraVolumes: []
extraVolumeMounts: []
# Sidecars, such as a cloud SQL proxy. From Kubernetes 1.29 they start before the relay and stop after it.
extraContainers: []

# Holds spooled transactions (config.limits.spool is 10GiB). With the file store and one replica it is a
# PersistentVolumeClaim that holds the checkpoint, and "helm uninstall" keeps it. Otherwise it is an emptyDir.
# The kubelet does not see the spool's deleted files, so size neither bounds nor reserves room in an emptyDir. To
# reserve it, set resources.requests.ephemeral-storage. config.limits.spool is the bound.
storage:
  size: 12Gi
  className: ""
  existingClaim: ""

# Runs one command, such as [checkpoint, show], with the relay's configuration, secrets and volume.
# The relay is STOPPED for as long as this is set.
job:
  args: []
  # With groups, the one to stop and to run the command in. The others keep publishing.
  group: ""

port: 9733
# Serves the probes and the metrics. The status page needs kubectl port-forward, unless config.http.token_file is set.
service:
  enabled: true
# Only with more than one replica.
podDisruptionBudget:
  enabled: true

# Closes the pods to all but these peers. Probes, kubectl exec and kubectl port-forward still work.
networkPolicy:
  enabled: false
  # Who may reach the HTTP port, such as [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}}].
  from: []
  # Egress rules. If there are any, only they and DNS are allowed: cover MySQL, every broker and whatever else you use.
  egress: []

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

serviceAccount:
  create: false
  # The account to create, or an existing account to use. A created account is named like the other objects by default.
  name: ""
  # Annotations for the created account, such as eks.amazonaws.com/role-arn for an IAM role.
  annotations: {}
  # Mounts the account's token in the pods. The relay does not need the token, but Vault's agent injector does.
  automount: false
# The older spelling of serviceAccount.name.
serviceAccountName: ""

priorityClassName: ""
env: []
# Secrets and ConfigMaps whose keys become environment variables, such as [{secretRef: {name: orders-mysql}}].
# The chart cannot see these variables, so keep the checkpoint, source.mode and http settings in config.
envFrom: []
# Annotations for each Deployment, such as reloader.stakater.com/auto: "true". Changing them replaces no pod.
deploymentAnnotations: {}
podLabels: {}
podAnnotations: {}
nodeSelector: {}
tolerations: []
# A constraint without a labelSelector applies to the pods of its own Deployment.
topologySpreadConstraints: []
# Overrides the default, which prefers a different node for each replica.
affinity: {}
