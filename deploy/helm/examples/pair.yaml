# An active relay and a standby, with the checkpoint in MySQL.
replicas: 2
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
      topic: "outbox.event.{aggregate_type|topic}"
      headers: [{name: "*", value: "{headers}"}]
      after_publish: {action: delete, retention: 24h}   # deletes published rows after a day
  kafka:
    brokers: [kafka-bootstrap.kafka.svc:9092]
  audit:
    enabled: true
  checkpoint:
    store: mysql
