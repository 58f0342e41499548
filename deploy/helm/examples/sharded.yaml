# Two pods that stand by for each other, shard by shard. Each shard holds its own checkpoint.
replicas: 2
existingSecrets: [orders-mysql]
config:
  name: orders
  source:
    user: relay
    password_file: /run/secrets/outbox-relay/orders-mysql/password
    start: snapshot
  sources:
    - {name: shard1, address: "shard1.shop.svc:3306"}
    - {name: shard2, address: "shard2.shop.svc:3306"}
  tables:
    - table: shop.outbox_events
      after_publish: {action: delete, retention: 24h}   # deletes published rows after a day
  kafka:
    brokers: [kafka-bootstrap.kafka.svc:9092]
  checkpoint:
    store: mysql
