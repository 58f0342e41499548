name: shop
source:
  address: mysql:3306
  user: outbox_relay
  password: playground
  start: snapshot
tables:
  - table: shop.outbox_events
    after_publish: {action: mark, retention: 10m}
kafka:
  brokers: [kafka:9092]
  create_topics: {enabled: true, partitions: 3}
poison: {policy: dead_letter}
