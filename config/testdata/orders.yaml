name: orders
source: {address: "db1:3306", user: relay, start: snapshot}
tables:
  - table: shop.outbox_events
kafka: {brokers: ["k1:9092"]}
