apiVersion: v2
name: outbox-relay
description: Publishes the rows of MySQL outbox tables to Kafka
version: 0.11.0
appVersion: "0.11.0"
kubeVersion: ">=1.27.0-0"
