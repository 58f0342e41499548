# Six shards in three groups. Each group is a Deployment of two pods that stand by for each other.
groups:
  a: [shard1, shard2]
  b: [shard3, shard4]
  c: [shard5, shard6]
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
    - {name: shard3, address: "shard3.shop.svc:3306"}
    - {name: shard4, address: "shard4.shop.svc:3306"}
    - {name: shard5, address: "shard5.shop.svc:3306"}
    - {name: shard6, address: "shard6.shop.svc:3306"}
  tables:
    - table: shop.outbox_events
      after_publish: {action: delete, retention: 24h}   # deletes published rows after a day
  kafka:
    brokers: [kafka-bootstrap.kafka.svc:9092]
  checkpoint:
    store: mysql
