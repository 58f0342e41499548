# An active relay and a standby on another node. The checkpoint is in MySQL, so neither pod keeps anything.
# A healthy standby is ready too, which lets a rollout proceed.
apiVersion: v1
kind: ConfigMap
metadata:
  name: orders-relay
data:
  outbox-relay.yaml: |
    name: orders
    source:
      address: mysql.shop.svc:3306
      user: relay
      password_file: /run/secrets/outbox-relay/mysql
      start: snapshot
    tables:
      - table: shop.outbox_events
        after_publish: {action: delete, retention: 24h}   # deletes published rows after a day
    kafka:
      brokers: [kafka-bootstrap.kafka.svc:9092]
    checkpoint:
      store: mysql
    limits:
      spool_dir: /var/lib/outbox-relay
    log: {format: json}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: orders-relay
  labels: {app.kubernetes.io/name: outbox-relay, app.kubernetes.io/instance: orders}
spec:
  replicas: 2
  # One after the other: a new one stands by, and is ready, before an old one ends.
  strategy: {type: RollingUpdate, rollingUpdate: {maxSurge: 1, maxUnavailable: 0}}
  selector:
    matchLabels: {app.kubernetes.io/name: outbox-relay, app.kubernetes.io/instance: orders}
  template:
    metadata:
      labels: {app.kubernetes.io/name: outbox-relay, app.kubernetes.io/instance: orders}
      annotations: {prometheus.io/scrape: "true", prometheus.io/port: "9733"}
    spec:
      terminationGracePeriodSeconds: 25
      enableServiceLinks: false
      securityContext: {runAsNonRoot: true, runAsUser: 65532, fsGroup: 65532, seccompProfile: {type: RuntimeDefault}}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app.kubernetes.io/name: outbox-relay, app.kubernetes.io/instance: orders}
      containers:
        - name: relay
          image: outbox-relay:0.11.0   # from "make image" or the Dockerfile
          # Without --no-standby: the second one waits, and does not exit.
          args: [run, --config, /etc/outbox-relay/outbox-relay.yaml]
          ports: [{name: http, containerPort: 9733}]
          livenessProbe: {httpGet: {path: /healthz, port: http}, periodSeconds: 10}
          readinessProbe: {httpGet: {path: "/readyz?for=pod", port: http}, periodSeconds: 5}
          resources:
            requests: {cpu: 100m, memory: 96Mi}
            limits: {memory: 256Mi}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts:
            - {name: config, mountPath: /etc/outbox-relay, readOnly: true}
            - {name: secret, mountPath: /run/secrets/outbox-relay, readOnly: true}
            - {name: spool, mountPath: /var/lib/outbox-relay}
      volumes:
        - {name: config, configMap: {name: orders-relay}}
        - {name: secret, secret: {secretName: orders-relay, defaultMode: 0440}}   # key mysql: the password
        - {name: spool, emptyDir: {sizeLimit: 12Gi}}   # spooled transactions: limits.spool is 10 GiB
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: orders-relay
spec:
  minAvailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow   # a halted relay must not block a node drain
  selector:
    matchLabels: {app.kubernetes.io/name: outbox-relay, app.kubernetes.io/instance: orders}
