# One relay, with its checkpoint on a volume.
existingSecrets: [orders-mysql]
config:
  name: orders
  source:
    address: mysql.shop.svc:3306
    user: relay
    password_file: /run/secrets/outbox-relay/orders-mysql/password
    start: snapshot
  tables:
    - table: shop.outbox_events
      after_publish: {action: delete, retention: 24h}   # deletes published rows after a day
  kafka:
    brokers: [kafka-bootstrap.kafka.svc:9092]
