# Configuration of outbox-relay. Every key is listed here. A commented key shows its default, or an example if it has
# none or its comment names the default. Unknown keys are errors.
#
# Keys can also be set in the environment (OUTBOX_RELAY__KAFKA__BROKERS=k1:9092,k2:9092) or
# with a flag (--set kafka.linger=5ms). Flags override the environment, which overrides this file.

# Identifies the checkpoint, the leader lease, the replica and the "source" metric label. Changing it creates a new
# relay. Use 1 to 48 of A-Z a-z 0-9 . _ -
name: orders

source:
  # A host and port, a MySQL URL or DSN, or the absolute path of a Unix socket. A list is tried in order.
  address: db1:3306
  user: relay
  # Set one of these three. The file or command is read again for each connection. A command runs without a shell.
  password_file: /run/secrets/outbox-relay-mysql
  # password: secret
  # password_command: [vault, kv, get, -field=password, secret/outbox-relay]
  tls:
    # disabled, preferred, required, verify-ca or verify-identity
    mode: preferred
    # With a ca or a truststore, preferred and required become verify-ca.
    # ca: /etc/outbox-relay/ca.pem
    # cert: /etc/outbox-relay/client.pem
    # key: /etc/outbox-relay/client.key
    # A PKCS#12 file in place of ca.
    # truststore: /etc/outbox-relay/truststore.p12
    # truststore_password_file: /run/secrets/truststore   # or truststore_password
    # A PKCS#12 file in place of cert and key.
    # keystore: /etc/outbox-relay/client.p12
    # keystore_password_file: /run/secrets/keystore       # or keystore_password
  # password, or aws-iam for Amazon RDS and Aurora. See docs/run/managed.md.
  # auth: password
  # aws:
  #   region: eu-west-1          # defaults to the region in the host name
  #   profile: relay             # defaults to the AWS SDK's credential chain
  # Look up the rules' tables at startup ignoring case, as Debezium does. See docs/adopt/debezium.md.
  # ignore_table_case: false
  # Must be unique among the server's replicas. 0 derives it from name.
  # server_id: 0
  # How progress is recorded: gtid, or file (binlog file and offset) for MySQL without GTIDs.
  # See docs/reference/checkpoints.md.
  # position: gtid
  # Where to start when there is no checkpoint: snapshot (existing rows first), earliest, a position, a time, or latest
  # (which leaves out existing rows, also after a lost checkpoint). See docs/reference/checkpoints.md.
  start: snapshot
  # Which servers to read: any, or primary (only a writable server).
  # read_from: any
  # Copies of binlog files (plain, gzip or zstd) to read if the server has purged them. See docs/run/binlog-backups.md.
  # binlog_dir: /var/backups/binlogs
  # If unread binlogs are purged and not there: halt, snapshot (publish the existing rows), or skip (lose those rows).
  # on_gap: halt
  # If a failover lost transactions that the relay has read: halt or continue. A lagging replica is waited for.
  # on_divergence: halt
  # If a statement-format write may touch a watched schema: halt, or ignore (log it; its rows are not published).
  # on_statement_write: halt
  # Tables or patterns that statement-format writes may target without a halt. See docs/fix/halts.md.
  # allow_statement_writes: [ops.heartbeat]
  # If an XA branch commits whose rows the relay never read: halt or skip.
  # on_unknown_xa: halt
  # Ends a columns_unknown halt, like run --assume-columns. See docs/fix/halts.md.
  # assume_columns: ["3e11fa47-71ca-11e1-9e33-c80aa9429562:7 app.events(id, kind, payload)"]
  # The relay reconnects after three heartbeats without data.
  # heartbeat: 5s
  # binlog, or poll to read pending rows with SELECT, which needs no binlog and no start. See docs/run/polling.md.
  # mode: binlog
  # The timing of poll mode.
  # poll:
  #   interval: 250ms                           # between two polls of an idle table
  #   lease: 30s                                # how long a claim lasts unless it is renewed

# Several servers in one process, such as shards. Each entry has a name and the keys of source. source then holds the
# shared settings, without address and server_id. See docs/run/sources.md.
# sources:
#   - {name: shard1, address: db1:3306}
#   - {name: shard2, address: [db2:3306, db2b:3306], start: earliest}
#   - name: billing
#     address: db3:3306
#     tables: [{table: billing.outbox}]         # this source's rules, instead of the top-level tables
#     relay_name: billing-relay                 # continues the relay of this name; default: both names, with a dash

# One entry per rule. See docs/build/rules.md.
tables:
  # schema.table. Put a part with a dot or a quote in backquotes: '`my.app`.`outbox events`'.
  # % matches any run of characters, also in tables created later: app_%.outbox_events. _ is literal.
  - table: app.outbox_events
    # outbox reads the columns id, aggregate_type, aggregate_id, event_type and payload.
    # debezium publishes what Debezium's Outbox Event Router would.
    # cloudevents publishes the outbox columns as CloudEvents 1.0.
    # none uses only the templates below.
    preset: outbox
    # The table's own names for the preset's columns. Map headers to none to leave out the members of that column, and
    # outbox_id to none to leave out the header that repeats the row's id.
    # columns: {aggregate_id: aggregateId}
    # Templates over columns, JSON paths and filters. They override the preset's. See docs/reference/templates.md.
    # topic: "outbox.event.{aggregate_type|topic}"
    # key: "{aggregate_id}"
    # value: "{payload}"
    # Added after the preset's headers, in this order. The name * makes a header of each member of a JSON object.
    # headers:
    #   - {name: tenant, value: "{tenant_id}"}
    # A column for the record's timestamp, instead of kafka.timestamp. time_zone applies to a DATETIME.
    # timestamp: created_at
    # time_zone: Europe/Berlin
    # A column with the partition number, instead of kafka.partitioner.
    # partition: shard
    # A template that is hashed instead of the key to choose the partition.
    # partition_key: "{payload->>$.customer.id}"
    # Frames the value for schema_registry. See docs/build/formats.md.
    # schema:
    #   format: protobuf                        # or avro-binary; for a JSON value, avro or json-schema
    #   subject: "{@topic}-value"
    #   version: latest                         # or a number
    #   message: shop.OrderPlaced               # protobuf only; defaults to the schema's first message
    # Options of the debezium preset, with Debezium's names for them. See docs/adopt/debezium.md.
    # debezium:
    #   id: id                                  # table.field.event.id
    #   key: aggregateid                        # table.field.event.key
    #   payload: payload                        # table.field.event.payload
    #   timestamp: ""                           # table.field.event.timestamp, a DATETIME
    #   route: aggregatetype                    # route.by.field
    #   topic_regex: "(?<routedByValue>.*)"     # route.topic.regex
    #   topic_replacement: "outbox.event.${routedByValue}"   # route.topic.replacement
    #   additional: []                          # table.fields.additional.placement, such as [tenant:header]
    #   additional_missing: error               # table.field.additional.missing: error or ignore
    #   expand_json: false                      # table.expand.json.payload
    #   json_null: ignore                       # table.json.payload.null.behavior: ignore or optional_bytes
    #   tombstone_on_empty: false               # route.tombstone.on.empty.payload
    #   key_converter: string                   # key.converter: string, json or json-with-schema
    #   value_converter: string                 # value.converter: the same, or binary
    #   header_converter: simple                # header.converter: simple, string, json or json-with-schema
    #   context_headers: true                   # extended.headers.enabled
    #   topic_prefix: orders                    # topic.prefix; defaults to the relay's name
    #   binary: bytes                           # binary.handling.mode: bytes, base64, base64-url-safe or hex
    #   bigint_unsigned: long                   # bigint.unsigned.handling.mode: long or precise
    #   time_precision: ""                      # time.precision.mode, if not the default: time columns are refused
    #   decimal_handling: ""                    # decimal.handling.mode, likewise for DECIMAL columns
    #   trace_column: ""                        # tracing.span.context.field: adds the traceparent header
    #   json_text: debezium                     # or mysql: JSON columns as SELECT prints them
    #   position_header: true                   # adds the outbox-relay-position header
    # Options of the cloudevents preset. See docs/build/formats.md.
    # cloudevents:
    #   mode: binary                            # or structured
    #   id: "{idempotency_key}"                 # the default if that column is NOT NULL, and otherwise "{id}"
    #   source: "/orders/app.outbox_events"     # defaults to the relay's name and the table
    #   type: "{event_type}"
    #   subject: "{aggregate_id}"               # omitted if empty or NULL
    #   data_schema: ""
    #   data_content_type: application/json
    #   extensions: []                          # such as [{name: traceparent, value: "{traceparent}"}]
    # Match only rows with one of these values. A table's first matching rule is used.
    # when: {event_type: [OrderPlaced, OrderPaid]}
    # Match only rows with none of these values. Here and in when, [null] without quotes means NULL.
    # when_not: {tenant_id: [test]}
    # A row that matches no rule of its table: poison or ignore.
    # otherwise: poison
    # true publishes a NULL payload as a null value. false makes the row poison.
    # tombstone: false
    # A row with a NULL key: poison, or allow (such rows are not ordered).
    # null_key: poison
    # An event that the binlog shows as an UPDATE, which is not published: warn (and keep the row), or ignore.
    # on_update: warn
    # Required when you add a table to a relay that has a checkpoint: latest, or snapshot (existing rows first).
    # from: latest
    # snapshot:
    #   where: "status = 'PENDING'"             # an SQL condition; defaults to all rows
    #   order_by: position                      # a column that never changes; defaults to the order of the inserts
    #   chunk: 10000                            # rows per SELECT
    # What happens to a row once Kafka has it. {action: delete, retention: 24h} suits most; see docs/run/cleanup.md.
    # after_publish:
    #   action: mark                            # none, mark or delete; defaults to none, and to mark in poll mode
    #   retention: 30d                          # keep published rows this long; by default mark keeps them, delete none
    #   archive: app.outbox_archive             # receives the deleted rows; may use {schema} and {table}
    #   archive_retention: 365d                 # delete archived rows at this age; defaults to never
    #   retention_rate: 5000                    # with mark: most rows deleted per second; defaults to no limit
    #   columns:                                # each is used if the table has it; none turns one off
    #     status: status                        # holds one of the values below
    #     published_at: published_at            # the time of marking
    #     attempts: attempts                    # raised when a row fails
    #     last_error: last_error                # why a row was skipped or dead-lettered
    #   values:                                 # of the status column
    #     pending: PENDING                      # not published yet
    #     published: PUBLISHED                  # acknowledged by Kafka
    #     failed: FAILED                        # skipped or dead-lettered; none keeps the status
    #   minimal_row_image: false                # log these writes with binlog_row_image=MINIMAL; needs a privilege
    # Columns for poll mode and the backlog metrics. The first four are used if they exist; none turns one off.
    # poll:
    #   available_at: available_at              # a row is not published before this time
    #   created_at: created_at                  # a row's age counts from this time
    #   locked_by: locked_by                    # the owner of a claim
    #   locked_until: locked_until              # the end of a claim
    #   processing: PROCESSING                  # the status of a claimed row
    #   order_by: position                      # the order of publishing; defaults to the order of the inserts
    #   time_zone: UTC                          # of DATETIME columns, in both modes; defaults to the server's
    # Overrides the top-level poison section.
    # poison: {policy: halt}

# See docs/reference/servers.md.
kafka:
  brokers: [k1:9092, k2:9092]
  # The name in the brokers' logs and quotas. Defaults to outbox-relay- and the relay's name.
  # client_id: outbox-relay-orders
  # at-least-once or exactly-once. Exactly-once needs checkpoint.store: kafka, and consumers with
  # isolation.level=read_committed.
  # delivery: at-least-once
  # none, gzip, snappy, lz4 or zstd. A codec saves bandwidth and disk, but KafkaJS, kafka-python and aiokafka need an
  # extra package for every codec except gzip. Batches of up to 1 KiB stay uncompressed, so a trial with small events
  # does not show whether a consumer can read a codec.
  # compression: none
  # murmur2 (Java clients), crc32 (librdkafka) or fnv1a (sarama)
  # partitioner: murmur2
  # A record has its commit time, or the current time if it is too old for its topic. Set commit or publish to
  # always use one of the two. With commit, Kafka may delete an old backlog before consumers read it.
  # timestamp: ""
  # Limits one produce request (64KiB to 100MiB). Set it if the brokers have a low socket.request.max.bytes.
  # 0 suits Kafka's default.
  # max_request_size: 0
  # Wait this long to batch transactions: less CPU for at most this much latency. A backlog does not wait.
  # linger: 0s
  # Brokers abort a dead relay's Kafka transaction after this long. Until then it blocks read_committed consumers.
  # At most the brokers' transaction.max.timeout.ms.
  # transaction_timeout: 60s
  create_topics:
    # Create missing topics with the settings below. -1 means the broker's default.
    enabled: false
    # partitions: 6
    # 0 means three replicas, or one for each broker if there are fewer. Three come with min.insync.replicas=2.
    # replication_factor: 0
    # configs: {cleanup.policy: delete}
    # Let the broker create missing topics (auto.create.topics.enable).
    # by_broker: false
  tls:
    # disabled, required, verify-ca or verify-identity. ca, cert and key are as under source.
    mode: disabled
  # sasl:
  #   mechanism: scram-sha-512   # plain, scram-sha-256, scram-sha-512, oauthbearer, aws-msk-iam or gssapi
  #   user: relay
  #   password_file: /run/secrets/outbox-relay-kafka   # or password or password_command; the token for oauthbearer
  #   token_url: https://login.example.com/token       # oauthbearer: user and password are the client's ID and secret
  #   token_ca: /etc/outbox-relay/login-ca.pem         # defaults to the system's roots
  #   scopes: [kafka]
  #   token_parameters: {audience: kafka}              # further fields of the token request
  #   extensions: {logicalCluster: lkc-abc123}         # sent to the broker with the token
  #   aws: {region: eu-west-1}                         # for aws-msk-iam, as under source
  #   kerberos:                                        # for gssapi; user is the principal. See docs/run/kerberos.md.
  #     keytab: /run/secrets/outbox-relay.keytab
  #     service_name: kafka                            # the brokers' sasl.kerberos.service.name
  #     config: /etc/krb5.conf                         # defaults to the variable KRB5_CONFIG, or else to this

# For rules with a schema. See docs/build/formats.md.
# schema_registry:
#   url: https://registry:8081
#   user: relay                      # for basic authentication
#   password_file: /run/secrets/outbox-relay-registry   # or password or password_command
#   auth: basic                      # or bearer, which sends the password as a token and needs no user
#   token_url: https://login.example.com/token   # for bearer; with token_ca, scopes and token_parameters as for Kafka
#   extensions: {logicalCluster: lsrc-abc123, identityPoolId: pool-abc}   # for bearer on Confluent Cloud
#   tls: {mode: verify-identity}     # ca, cert and key are as under source

# See docs/reference/checkpoints.md.
checkpoint:
  # file, mysql or kafka. A standby on another host needs mysql or kafka. The relay creates the table or topic.
  # store: file
  # Its directory must exist, on a persistent disk. Defaults to ./outbox-relay.checkpoint.
  path: /var/lib/outbox-relay/orders.checkpoint
  # table: outbox_relay.checkpoints
  # The table's server, if it is not the source. The keys are as under source.
  # address: db9:3306
  # user: relay
  # password_file: /run/secrets/outbox-relay-checkpoint
  # tls: {mode: preferred}
  # auth: password
  # A compacted topic with one partition.
  # topic: outbox-relay.{name}.checkpoint
  # The longest time between saves while there is progress. To spare the binlog, the mysql store waits up to 10s while
  # a crash would repeat fewer than 20 records, unless this is below 1s.
  # interval: 1s

# What to do with a row that can never be published. See docs/fix/poison-rows.md.
poison:
  # policy: halt                 # halt, skip or dead_letter
  # topic: outbox.dead-letter
  # park_keys: false             # dead-letter later rows of the same key too, to keep their order

# Reads new rows back from Kafka, and names those that are missing. See docs/run/audit.md.
audit:
  # On by default. It needs Read on the topics. If you write out true, the relay
  # also deletes no marked rows from a polled table that the audit cannot cover.
  # enabled: true
  # The least age of a row when it is looked for.
  delay: 1m
  # alert, or repair: also publish missing rows, out of order.
  on_missing: alert

# At a halt: wait (keep running, not ready) or exit. See docs/fix/halts.md.
# on_halt: wait

limits:
  # Memory for rows in flight. Larger transactions are spooled to disk.
  # buffer: 16MiB
  # A larger row is poison. A row in flight needs three times its size in memory.
  # row: 16MiB
  # Disk space for spooled transactions. The rows of stalled topics may take up to half of it.
  # spool: 10GiB
  # Defaults to the directory of checkpoint.path.
  # spool_dir: /var/lib/outbox-relay
  # The relay halts if more keys are parked.
  # parked_keys: 10000
  # Topics beyond this number share the metric label "other".
  # topics: 1000

http:
  # Serves metrics, health, readiness and status.
  address: ":9733"
  # Without a token, only this machine can read the status and the page, and only the relay's user and root can run
  # commands such as pause. With a token, all of these need it instead. Probes and metrics never need it.
  # token_file: /run/secrets/outbox-relay-token
  # The server's certificate. The port then speaks only HTTPS.
  # tls:
  #   cert: /etc/outbox-relay/http.pem
  #   key: /etc/outbox-relay/http.key

log:
  # debug, info, warn or error
  level: info
  # text or json
  format: text

# A span for each row whose trace is sampled. See docs/run/monitor.md.
# tracing:
#   endpoint: http://collector:4318   # an OTLP/HTTP receiver
#   enabled: true                     # the default with an endpoint; without one, the OTEL_ variables name it
#   column: tracingspancontext        # holds the context of a row without a traceparent header
