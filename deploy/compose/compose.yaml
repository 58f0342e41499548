# A local playground with fixed passwords, on the loopback ports of "make dev". See docs/start/tutorial.md.
# The option z labels a mounted file, so that a container can read it under SELinux.
name: outbox-relay
services:
  mysql:
    image: mysql:8.4
    command: [--gtid-mode=ON, --enforce-gtid-consistency=ON]
    environment: {MYSQL_ROOT_PASSWORD: playground, MYSQL_DATABASE: shop}
    ports: ["127.0.0.1:${DEV_MYSQL_PORT:-13306}:3306"]
    volumes:
      - ./shop.sql:/docker-entrypoint-initdb.d/shop.sql:ro,z
      - ../../examples/schema.sql:/docker-entrypoint-initdb.d/examples.sql:ro,z
      - mysql:/var/lib/mysql
    healthcheck:
      # Over TCP, which is off until shop.sql has run.
      test: [CMD, mysqladmin, ping, --host=127.0.0.1, --password=playground]
      interval: 3s
      retries: 100

  kafka:
    image: apache/kafka:4.4.0
    ports: ["127.0.0.1:${DEV_KAFKA_PORT:-13092}:13092"]
    environment:
      KAFKA_NODE_ID: 1
      KAFKA_PROCESS_ROLES: broker,controller
      # Containers use PLAINTEXT, and programs on the host use HOST.
      KAFKA_LISTENERS: PLAINTEXT://:9092,HOST://:13092,CONTROLLER://localhost:9093
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://kafka:9092,HOST://127.0.0.1:${DEV_KAFKA_PORT:-13092}
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: PLAINTEXT:PLAINTEXT,HOST:PLAINTEXT,CONTROLLER:PLAINTEXT
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1@localhost:9093
      KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: 1
      KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR: 1
      KAFKA_TRANSACTION_STATE_LOG_MIN_ISR: 1
      KAFKA_LOG_DIRS: /var/lib/kafka/data
    volumes:
      - kafka:/var/lib/kafka/data

  relay:
    build: ../..
    restart: on-failure
    stop_grace_period: 25s
    depends_on:
      mysql: {condition: service_healthy}
      kafka: {condition: service_started}
    network_mode: service:page
    volumes:
      - ./outbox-relay.yaml:/etc/outbox-relay/outbox-relay.yaml:ro,z
      - relay:/var/lib/outbox-relay

  # The relay shows its status page only to its own machine, and a published port looks like another machine. This
  # container shares its network with the relay, and forwards the port to the relay's loopback address.
  page:
    image: alpine/socat:1.8.0.3
    command: ["TCP-LISTEN:9734,fork,reuseaddr", "TCP:127.0.0.1:9733"]
    ports: ["127.0.0.1:${DEV_HTTP_PORT:-9733}:9734"]
    networks: {default: {aliases: [relay]}}

  prometheus:
    image: prom/prometheus:v3.5.0
    ports: ["127.0.0.1:9090:9090"]
    volumes:
      - ./prometheus.yaml:/etc/prometheus/prometheus.yml:ro,z
      - ../prometheus-rules.yaml:/etc/prometheus/rules.yaml:ro,z

  grafana:
    image: grafana/grafana:12.1.0
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/dashboards/outbox-relay.json
    ports: ["127.0.0.1:3000:3000"]
    volumes:
      - ./grafana-datasource.yaml:/etc/grafana/provisioning/datasources/prometheus.yaml:ro,z
      - ./grafana-dashboards.yaml:/etc/grafana/provisioning/dashboards/outbox-relay.yaml:ro,z
      - ../grafana:/etc/dashboards:ro,z

volumes:
  mysql:
  kafka:
  relay:
