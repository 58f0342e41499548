# The configuration of the production checklist: an active relay and a standby, with TLS, SCRAM and a token for the HTTP
# port. The checklist's five files come from one Secret. docs/run/deploy.md shows how to create it.
replicas: 2
existingSecrets: [orders-secrets]
config:
  name: shop-outbox_events   # keep the name from your own file, because the name identifies the checkpoint
  source:
    address: db1:3306
    user: relay
    password_file: /run/secrets/outbox-relay/orders-secrets/mysql.secret
    tls: {mode: verify-identity, ca: /run/secrets/outbox-relay/orders-secrets/mysql-ca.pem}
    start: snapshot
  tables:
    - table: shop.outbox_events
      after_publish: {action: delete, retention: 24h}   # deletes published rows after a day
  kafka:
    brokers: [k1:9094]
    tls: {mode: verify-identity, ca: /run/secrets/outbox-relay/orders-secrets/kafka-ca.pem}
    sasl:
      mechanism: scram-sha-512
      user: relay
      password_file: /run/secrets/outbox-relay/orders-secrets/kafka.secret
  checkpoint:
    store: mysql
  http:
    token_file: /run/secrets/outbox-relay/orders-secrets/http.secret
