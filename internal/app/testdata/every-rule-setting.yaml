# Rules that together use every setting which is stored or hashed. The texts have characters that JSON encoders treat
# differently: <, &, >, U+2028, Chinese, and an emoji that is newer than Unicode 15.
name: pinned
source: {address: "127.0.0.1:3306", user: relay}
kafka: {brokers: ["127.0.0.1:9092"], delivery: at-least-once, partitioner: murmur2}
checkpoint: {store: kafka, topic: pinned.checkpoints}
limits: {row: 1MiB}
schema_registry: {url: "http://127.0.0.1:8081"}
tables:
  - table: shop.plain
    preset: none
    topic: "{kind}"
    key: "{id}"
    value: "{payload}"
    headers: [{name: id, value: "{id}"}, {name: note, value: "<&> \u2028 订单 \U0001FAE9"}]
    timestamp: created_at
    time_zone: Europe/Berlin
    partition: shard
    when: {kind: [a, "<&> \u2028 订单 \U0001FAE9"]}
    when_not: {state: [draft]}
    otherwise: ignore
    tombstone: true
    null_key: allow
    on_update: ignore
    from: snapshot
    snapshot: {where: id > 0, order_by: id, chunk: 10}
    schema: {format: protobuf, subject: orders-value, version: "3", message: Order}
    poison: {policy: dead_letter, topic: pinned.dead, park_keys: true}
    after_publish:
      action: mark
      retention: 24h
      columns: {status: state, published_at: sent_at, attempts: tries, last_error: error}
      values: {pending: NEW, published: SENT, failed: BAD}
  - table: shop.events_%
    preset: cloudevents
    columns: {aggregate_id: order_id}
    partition_key: "{tenant}"
    cloudevents:
      mode: structured
      id: "{uuid}"
      source: /shop
      type: "{kind}"
      subject: "{order_id}"
      data_schema: urn:order
      data_content_type: application/json
      extensions: [{name: tenant, value: "{tenant}"}]
  - table: shop.%_outbox
    preset: debezium
    debezium:
      id: uuid
      key: order_id
      payload: body
      timestamp: created_at
      route: kind
      topic_regex: (?<kind>.*)
      topic_replacement: events.${kind}
      additional: ["type:header:eventType"]
      additional_missing: ignore
      expand_json: true
      json_null: optional_bytes
      tombstone_on_empty: true
      key_converter: json
      value_converter: json-with-schema
      header_converter: string
      context_headers: false
      topic_prefix: shop
      binary: hex
      bigint_unsigned: precise
      json_text: mysql
      position_header: false
      time_precision: connect
      decimal_handling: string
      trace_column: trace
