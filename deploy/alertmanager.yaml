# Add these inhibit_rules to your Alertmanager's configuration, so that one outage sends one notification. They mute
# only the tickets that follow from a page of the same relay. No page is ever muted.
inhibit_rules:
  - source_matchers: ['alertname =~ "OutboxRelay(NobodyActive|NotPublishing|Halted|TopicStalled)"']
    target_matchers:
      - alertname =~ "OutboxRelay(NotReady|Behind|CheckpointStale|AuditBehind|MarkingBehind|RowsPending)"
    equal: [cluster, namespace, source] # add any other label that tells your environments apart
  - source_matchers: ['alertname =~ "OutboxRelay(PoisonRows|PossibleLoss)"']
    target_matchers: ['alertname =~ "OutboxRelay(HaltSkipped|RowsFailed)"']
    equal: [cluster, namespace, source]

# An example. Keep a group_wait, so that a ticket waits for a page that fires at about the same time.
route:
  receiver: team
  group_by: [alertname, cluster, namespace, source]
  group_wait: 30s
  group_interval: 5m
receivers:
  - name: team
