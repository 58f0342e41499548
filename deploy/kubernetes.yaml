# One relay with its checkpoint on a volume. Keep one replica, since a second could not see the file.
# kubernetes-pair.yaml has a standby.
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
      path: /var/lib/outbox-relay/orders.checkpoint
    log: {format: json}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: orders-relay
  labels: {app.kubernetes.io/name: outbox-relay, app.kubernetes.io/instance: orders}
spec:
  serviceName: orders-relay
  replicas: 1
  # The default, OrderedReady, never replaces a pod that is not ready, so the fix for a halt would not roll out.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/name: outbox-relay, app.kubernetes.io/instance: orders}
  template:
    metadata:
      labels: {app.kubernetes.io/name: outbox-relay, app.kubernetes.io/instance: orders}
      annotations: {prometheus.io/scrape: "true", prometheus.io/port: "9733"}
    spec:
      # SIGTERM waits up to 4 s for acknowledgements and saves the checkpoint. A stop that hangs ends after 20 s.
      terminationGracePeriodSeconds: 25
      # The relay needs none of the variables that are named after services.
      enableServiceLinks: false
      securityContext: {runAsNonRoot: true, runAsUser: 65532, fsGroup: 65532, seccompProfile: {type: RuntimeDefault}}
      containers:
        - name: relay
          image: outbox-relay:0.11.0   # from "make image" or the Dockerfile
          args: [run, --config, /etc/outbox-relay/outbox-relay.yaml]
          ports: [{name: http, containerPort: 9733}]
          # Alive as long as the process answers: a halt waits for a person and must not be restarted away.
          livenessProbe: {httpGet: {path: /healthz, port: http}, periodSeconds: 10}
          readinessProbe: {httpGet: {path: "/readyz?for=pod", port: http}, periodSeconds: 5}
          resources:
            requests: {cpu: 100m, memory: 96Mi}
            limits: {memory: 256Mi}   # limits.buffer, 16 MiB unless set, and the program's own
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts:
            - {name: config, mountPath: /etc/outbox-relay, readOnly: true}
            - {name: secret, mountPath: /run/secrets/outbox-relay, readOnly: true}
            - {name: state, mountPath: /var/lib/outbox-relay}
      volumes:
        - {name: config, configMap: {name: orders-relay}}
        - {name: secret, secret: {secretName: orders-relay, defaultMode: 0440}}   # key mysql: the password
  volumeClaimTemplates:
    - metadata: {name: state}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 12Gi}}   # spooled transactions: limits.spool is 10 GiB
