# Alerts for Prometheus (rule_files). A relay is identified by its name, the label source, and on Kubernetes also by
# its namespace.
#
# A counter with labels first appears at 1, which increase() misses. "X > 0 unless X offset 10m" covers that. If
# the scrape of ten minutes ago failed, X is compared with its last value before that.
#
# Tickets that subtract ALERTS yield to the page of an outage, and start over when it ends. Muting them would not do:
# Alertmanager can send one between the page's end and its own. alertmanager.yaml mutes the other tickets of a page.
#
# No group has more than 20 rules, which is the default limit of Mimir and Grafana Cloud. Groups are evaluated at
# different times, so keep each alert in the group of the record that it selects, and after it.
groups:
  - name: outbox-relay
    rules:
      # Gaps in the scrapes
      #
      # A failed scrape removes an instance's series, which would end its alerts and send them again afterwards. So
      # each alert also selects itself in the second record. That has the firing alerts whose instance is not seen:
      #
      # 1. those of the active instance, until it or a successor responds, for up to ten minutes
      # 2. those of stored problems, which only an active instance lists, for up to a day
      # 3. those that name an instance, and the three that any instance can cause
      - record: outbox_relay:unscraped
        expr: last_over_time(outbox_relay_ready[10m]) unless outbox_relay_ready
      - record: outbox_relay:held
        expr: |
          (
            ALERTS{alertstate="firing", instance=""} and on (namespace, source) outbox_relay:unscraped
            or ALERTS{alertstate="firing", alertname=~"OutboxRelay(PossibleLoss|PoisonRows|DeadLetters|ServerRestored)"}
              and on (namespace, source) last_over_time(outbox_relay_ready[1d])
          ) unless on (namespace, source) outbox_relay_role{role="active"} == 1
          or ALERTS{alertstate="firing"} and on (namespace, source, instance) outbox_relay:unscraped
          or ALERTS{alertstate="firing", alertname="OutboxRelayPaused"} and on (namespace, source)
            (last_over_time(outbox_relay_paused[10m]) == 1 and outbox_relay:unscraped)
          or ALERTS{alertstate="firing", alertname="OutboxRelaySeveralActive"} and on (namespace, source)
            (last_over_time(outbox_relay_role{role="active"}[10m]) == 1 and ignoring (role) outbox_relay:unscraped)
          or ALERTS{alertstate="firing", alertname="OutboxRelayProblem"} and on (namespace, source, code)
            (last_over_time(outbox_relay_problems[10m]) > 0 and ignoring (code) outbox_relay:unscraped)

      # Down
      - alert: OutboxRelayNobodyActive
        # An active instance that does not respond gets about two minutes in all, as it does without a standby.
        # With one scrape a minute, the range must be longer than that: Prometheus 3 leaves out its left end.
        expr: |
          sum by (namespace, source) (outbox_relay_role{role="active"}) == 0
          unless on (namespace, source) last_over_time(outbox_relay_role{role="active"}[90s]) == 1
          or max by (namespace, source) (outbox_relay:held{alertname="OutboxRelayNobodyActive"})
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "no instance of the relay {{ $labels.source }} is active"
          runbook: docs/runbook.md#outboxrelaynobodyactive
          runbook_url: file:///usr/share/doc/outbox-relay/runbook.md#outboxrelaynobodyactive
      - alert: OutboxRelaySeveralActive
        expr: |
          sum by (namespace, source) (outbox_relay_role{role="active"}) > 1
          or sum by (namespace, source) (last_over_time(outbox_relay_role{role="active"}[10m]))
            and on (namespace, source) outbox_relay:held{alertname="OutboxRelaySeveralActive"}
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $value }} instances of the relay {{ $labels.source }} are active"
          runbook: docs/runbook.md#outboxrelayseveralactive
          runbook_url: file:///usr/share/doc/outbox-relay/runbook.md#outboxrelayseveralactive
      - alert: OutboxRelayStandbyLost
        expr: |
          sum by (namespace, source) (outbox_relay_role{role="standby"}) == 0
          and avg_over_time((sum by (namespace, source) (outbox_relay_role{role="standby"}))[1d:5m]) > 0.25
          or max by (namespace, source) (outbox_relay:held{alertname="OutboxRelayStandbyLost"})
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "the relay {{ $labels.source }} has lost its standby"
          runbook: docs/runbook.md#outboxrelaystandbylost
          runbook_url: file:///usr/share/doc/outbox-relay/runbook.md#outboxrelaystandbylost
      - alert: OutboxRelayHalted
        expr: |
          max by (namespace, source, reason) (outbox_relay_halted) == 1
          or max by (namespace, source, reason) (outbox_relay:held{alertname="OutboxRelayHalted"})
        labels: {severity: page}
        annotations:
          summary: "the relay {{ $labels.source }} is halted ({{ $labels.reason }})"
          runbook: docs/runbook.md#outboxrelayhalted
          runbook_url: file:///usr/share/doc/outbox-relay/runbook.md#outboxrelayhalted
      - alert: OutboxRelayNotPublishing
        expr: |
          group by (namespace, source) (outbox_relay_ready == 0
            and ignoring (role) outbox_relay_role{role="active"} == 1)
          unless group by (namespace, source) (outbox_relay_halted == 1)
          unless group by (namespace, source) (outbox_relay_paused == 1
            and ignoring (role) outbox_relay_role{role="active"} == 1)
          unless group by (namespace, source) (outbox_relay_stalled_topics > 0)
          or max by (namespace, source) (outbox_relay:held{alertname="OutboxRelayNotPublishing"})
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "the relay {{ $labels.source }} cannot use MySQL, Kafka or its checkpoint store"
          runbook: docs/runbook.md#outboxrelaynotpublishing
          runbook_url: file:///usr/share/doc/outbox-relay/runbook.md#outboxrelaynotpublishing
      - alert: OutboxRelayNotReady
        # A standby can notice an outage before the active instance, so this yields to a pending page too.
        expr: |
          min by (namespace, source, instance) (outbox_relay_ready unless (outbox_relay_paused == 1
            and ignoring (role) outbox_relay_role{role="active"} == 1)) == 0
          unless on (namespace, source) ALERTS{alertname=~"OutboxRelay(NobodyActive|NotPublishing)"}
          unless on (namespace, source) ALERTS{alertname="OutboxRelayTopicStalled", alertstate="pending"}
          or max by (namespace, source, instance) (outbox_relay:held{alertname="OutboxRelayNotReady"})
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "an instance of the relay {{ $labels.source }} is not ready"
          runbook: docs/runbook.md#outboxrelaynotready
          runbook_url: file:///usr/share/doc/outbox-relay/runbook.md#outboxrelaynotready
      - alert: OutboxRelayPaused
        expr: |
          max by (namespace, source) (outbox_relay_paused) == 1
          or max by (namespace, source) (outbox_relay:held{alertname="OutboxRelayPaused"})
        for: 1h
        labels: {severity: page}
        annotations:
          summary: "the relay {{ $labels.source }} or its standby has been paused for an hour"
          runbook: docs/runbook.md#outboxrelaypaused
          runbook_url: file:///usr/share/doc/outbox-relay/runbook.md#outboxrelaypaused
      - alert: OutboxRelayReloadFailed
        expr: |
          group by (namespace, source, instance) (
            outbox_relay_ready and on (job, instance) outbox_relay_config_last_reload_successful == 0
          )
          or max by (namespace, source, instance) (outbox_relay:held{alertname="OutboxRelayReloadFailed"})
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "an instance of the relay {{ $labels.source }} could not reload its configuration"
          runbook: docs/runbook.md#outboxrelayreloadfailed
          runbook_url: file:///usr/share/doc/outbox-relay/runbook.md#outboxrelayreloadfailed
      - alert: OutboxRelayCertificateExpiring
        # Each instance has its own files, so the alert names the instance.
        expr: |
          max by (namespace, source, instance, section, role) (outbox_relay_certificate_expiring) == 1
          or max by (namespace, source, instance, section, role)
            (outbox_relay:held{alertname="OutboxRelayCertificateExpiring"})
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "the relay {{ $labels.source }} depends on an expiring certificate in {{ $labels.section }}.tls"
          runbook: docs/runbook.md#outboxrelaycertificateexpiring
          runbook_url: file:///usr/share/doc/outbox-relay/runbook.md#outboxrelaycertificateexpiring

      # Behind
      - alert: OutboxRelayBehind
        expr: |
          min by (namespace, source) (
            outbox_relay_lag_seconds and ignoring (role) outbox_relay_role{role="active"} == 1
            unless outbox_relay_paused == 1
          ) > 60
          unless on (namespace, source)
            ALERTS{alertname=~"OutboxRelay(NobodyActive|NotPublishing)", alertstate="firing"}
          or max by (namespace, source) (last_over_time(outbox_relay_lag_seconds[10m]))
            and on (namespace, source) outbox_relay:held{alertname="OutboxRelayBehind"}
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "the relay {{ $labels.source }} is {{ $value | humanizeDuration }} behind"
          runbook: docs/runbook.md#outboxrelaybehind
          runbook_url: file:///usr/share/doc/outbox-relay/runbook.md#outboxrelaybehind
      - alert: OutboxRelayTopicStalled
        # A record that its topic refuses halts the relay, and counts as a stall too. The halt has paged already.
        expr: |
          max by (namespace, source) (outbox_relay_stalled_topics > 0 or outbox_relay_schema_registry_stalled > 0)
          unless on (namespace, source) (
            outbox_relay_halted{reason="poison"}
            unless on (namespace, source) outbox_relay_problems{code="topic_stalled"} > 0
          )
          or max by (namespace, source) (outbox_relay:held{alertname="OutboxRelayTopicStalled"})
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "the relay {{ $labels.source }} cannot publish to a topic"
          description: |-
            {{- $of := printf `and on (source) label_replace(vector(1), "source", %q, "", "")` $labels.source }}
            {{- range printf `sort_desc(topk(10, outbox_relay_stalled_age_seconds %s))` $of | query }}
            {{- $topic := .Labels.topic }}{{ $topic }} has waited {{ .Value | humanizeDuration }}, with
            {{- range printf `outbox_relay_stalled_rows{topic=%q} %s` $topic $of | query }} {{ .Value }}{{ end }} rows.
            {{ end }}
            {{- range printf `outbox_relay_stall_blocks_others %s` $of | printf `max(%s)` | query -}}
            The other topics {{ if eq .Value 0.0 }}are flowing{{ else }}have stopped{{ end }}.
            {{- end }}
            {{- range printf `outbox_relay_stall_room_bytes %s` $of | query }} Room: {{ .Value | humanize1024 }}B.{{ end }}
            {{- $left := `outbox_relay_binlog_retention_seconds - outbox_relay_lag_seconds` }}
            {{- range printf `(%s) %s` $left $of | query }} Binlog headroom: {{ .Value | humanizeDuration }}.{{ end }}
          runbook: docs/runbook.md#outboxrelaytopicstalled
          runbook_url: file:///usr/share/doc/outbox-relay/runbook.md#outboxrelaytopicstalled
      - alert: OutboxRelayPurgeNear
        expr: |
          max by (namespace, source) (outbox_relay_purge_near) == 1
          or max by (namespace, source) (outbox_relay:held{alertname="OutboxRelayPurgeNear"})
        labels: {severity: page}
        annotations:
          summary: "the source may soon purge binlogs that the relay {{ $labels.source }} still needs"
          runbook: docs/runbook.md#outboxrelaypurgenear
          runbook_url: file:///usr/share/doc/outbox-relay/runbook.md#outboxrelaypurgenear
      - alert: OutboxRelayCheckpointStale
        # It would fire before the page of an outage, so it yields to a pending one too.
        expr: |
          max by (namespace, source) (outbox_relay_checkpoint_age_seconds) > 60
          unless on (namespace, source) ALERTS{alertname=~"OutboxRelay(NobodyActive|NotPublishing)"}
          or max by (namespace, source) (last_over_time(outbox_relay_checkpoint_age_seconds[10m]))
            and on (namespace, source) outbox_relay:held{alertname="OutboxRelayCheckpointStale"}
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: "the relay {{ $labels.source }} has not saved its checkpoint for {{ $value | humanizeDuration }}"
          runbook: docs/runbook.md#outboxrelaycheckpointstale
          runbook_url: file:///usr/share/doc/outbox-relay/runbook.md#outboxrelaycheckpointstale
      - alert: OutboxRelayXAStuck
        expr: |
          max by (namespace, source) (outbox_relay_xa_oldest_age_seconds) > 3600
          or max by (namespace, source) (last_over_time(outbox_relay_xa_oldest_age_seconds[10m]))
            and on (namespace, source) outbox_relay:held{alertname="OutboxRelayXAStuck"}
        labels: {severity: ticket}
        annotations:
          summary: "the relay {{ $labels.source }} has waited {{ $value | humanizeDuration }} for an XA transaction"
          runbook: docs/runbook.md#outboxrelayxastuck
          runbook_url: file:///usr/share/doc/outbox-relay/runbook.md#outboxrelayxastuck
      - alert: OutboxRelayMarkingBehind
        expr: |
          group by (namespace, source) (
            (
              outbox_relay_mark_lag_seconds > 300
              unless outbox_relay_mark_lag_seconds - 2 * outbox_relay_audit_delay_seconds <= 300
            )
            or increase(outbox_relay_mark_failures_total[5m]) > 0
          )
          unless on (namespace, source)
            ALERTS{alertname=~"OutboxRelay(NobodyActive|NotPublishing)", alertstate="firing"}
          or max by (namespace, source) (outbox_relay:held{alertname="OutboxRelayMarkingBehind"})
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "the relay {{ $labels.source }} cannot keep up with marking or deleting published rows"
          runbook: docs/runbook.md#outboxrelaymarkingbehind
          runbook_url: file:///usr/share/doc/outbox-relay/runbook.md#outboxrelaymarkingbehind
      - alert: OutboxRelayAuditBehind
        expr: |
          max by (namespace, source) (outbox_relay_audit_lag_seconds - 3 * outbox_relay_audit_delay_seconds) > 300
          unless on (namespace, source) (outbox_relay_paused == 1
            and ignoring (role) outbox_relay_role{role="active"} == 1)
          unless on (namespace, source)
            ALERTS{alertname=~"OutboxRelay(NobodyActive|NotPublishing)", alertstate="firing"}
          or max by (namespace, source) (outbox_relay:held{alertname="OutboxRelayAuditBehind"})
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "the relay {{ $labels.source }} does not read its rows back from Kafka"
          runbook: docs/runbook.md#outboxrelayauditbehind
          runbook_url: file:///usr/share/doc/outbox-relay/runbook.md#outboxrelayauditbehind

      # Any other problem, also one that a newer relay lists. The first codes always have an alert above. The later ones
      # have one for some of their causes, and yield to it.
      - alert: OutboxRelayProblem
        expr: |
          max by (namespace, source, code) (
            outbox_relay_problems{
              code!~"halted|poison_row|binlog_purged|server_copied|paused|topic_stalled|only_copy|purge_near",
              code!~"mysql_unavailable|kafka_unavailable|source_stale|publishing_stuck|checkpoint_failing",
              code!~"possible_loss|dead_letters|rows_skipped|rows_updated|rows_pending",
              code!~"server_restored|table_renamed|reload_failed"
            } > 0
            unless (outbox_relay_problems{code=~"source_failed|standby_unfit|table_failing"}
              and on (namespace, source) ALERTS{alertname=~"OutboxRelay(NobodyActive|NotPublishing|NotReady)"})
            unless (outbox_relay_problems{code=~"table_failing|marking_failing|retention_failing|audit_failing"}
              and on (namespace, source) ALERTS{alertname=~"OutboxRelay(MarkingBehind|Retention.+|AuditBehind)"})
            unless (outbox_relay_problems{code="audit_unknown"}
              and on (namespace, source) ALERTS{alertname="OutboxRelayAuditUnknown"})
            unless (outbox_relay_problems{code="source_warning"}
              and on (namespace, source) ALERTS{alertname="OutboxRelaySourceWarning"})
            unless (outbox_relay_problems{code="kafka_warning"}
              and on (namespace, source) ALERTS{alertname="OutboxRelayRecordsNearExpiry"})
          )
          or max by (namespace, source, code) (outbox_relay:held{alertname="OutboxRelayProblem"})
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "the relay {{ $labels.source }} lists the problem {{ $labels.code }}"
          runbook: docs/runbook.md#outboxrelayproblem
          runbook_url: file:///usr/share/doc/outbox-relay/runbook.md#outboxrelayproblem

  - name: outbox-relay-rows
    rules:
      # The first two cases of the record above, at the time at which this group is evaluated.
      - record: outbox_relay:rows_held
        expr: |
          (
            ALERTS{alertstate="firing", instance=""}
              and on (namespace, source) (last_over_time(outbox_relay_ready[10m]) unless outbox_relay_ready)
            or ALERTS{alertstate="firing", alertname=~"OutboxRelay(PossibleLoss|PoisonRows|DeadLetters|ServerRestored)"}
              and on (namespace, source) last_over_time(outbox_relay_ready[1d])
          ) unless on (namespace, source) outbox_relay_role{role="active"} == 1

      # Kept in their tables
      - alert: OutboxRelayRowsPending
        # Poll mode does not list pending rows, and neither does a relay that is behind.
        expr: |
          max by (namespace, source, table) (outbox_relay_row_problems{code="rows_pending"})
          or max by (namespace, source, table) (outbox_relay_oldest_pending_seconds) > 3600
          or max by (namespace, source, table) (outbox_relay:rows_held{alertname="OutboxRelayRowsPending"})
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "rows of {{ $labels.table }} stay pending"
          runbook: docs/runbook.md#outboxrelayrowspending
          runbook_url: file:///usr/share/doc/outbox-relay/runbook.md#outboxrelayrowspending
      - alert: OutboxRelayUnknownRows
        expr: |
          max by (namespace, source, table) (outbox_relay_unknown_rows) > 0
          or max by (namespace, source, table) (last_over_time(outbox_relay_unknown_rows[10m]))
            and on (namespace, source, table) outbox_relay:rows_held{alertname="OutboxRelayUnknownRows"}
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $value }} rows of {{ $labels.table }} are in a state that the relay does not know"
          runbook: docs/runbook.md#outboxrelayunknownrows
          runbook_url: file:///usr/share/doc/outbox-relay/runbook.md#outboxrelayunknownrows
      - alert: OutboxRelayRetentionBehind
        expr: |
          max by (namespace, source, table) (outbox_relay_retention_lag_seconds) > 3600
          or max by (namespace, source, table) (last_over_time(outbox_relay_retention_lag_seconds[10m]))
            and on (namespace, source, table) outbox_relay:rows_held{alertname="OutboxRelayRetentionBehind"}
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: "retention of {{ $labels.table }} is {{ $value | humanizeDuration }} behind"
          runbook: docs/runbook.md#outboxrelayretentionbehind
          runbook_url: file:///usr/share/doc/outbox-relay/runbook.md#outboxrelayretentionbehind
      - alert: OutboxRelayRetentionKeepsRows
        expr: |
          sum by (namespace, source, table) (outbox_relay_retention_kept_rows{reason!="unmatched"}) > 0
          or sum by (namespace, source, table)
            (last_over_time(outbox_relay_retention_kept_rows{reason!="unmatched"}[10m]))
            and on (namespace, source, table) outbox_relay:rows_held{alertname="OutboxRelayRetentionKeepsRows"}
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: "retention cannot delete {{ $value }} rows of {{ $labels.table }}"
          runbook: docs/runbook.md#outboxrelayretentionkeepsrows
          runbook_url: file:///usr/share/doc/outbox-relay/runbook.md#outboxrelayretentionkeepsrows

      # Dropping rows
      #
      # These alerts follow the problems that status lists. A last "or on" serves older relays, which lack the first
      # gauge.
      - alert: OutboxRelayPossibleLoss
        expr: |
          max by (namespace, source, reason) (outbox_relay_row_problems{code="possible_loss"})
          or max by (namespace, source, reason) (outbox_relay:rows_held{alertname="OutboxRelayPossibleLoss"})
          or on (namespace, source) max by (namespace, source, reason) (outbox_relay_possible_losses) > 0
        labels: {severity: page}
        annotations:
          summary: "rows of the relay {{ $labels.source }} may be missing from Kafka ({{ $labels.reason }})"
          runbook: docs/runbook.md#outboxrelaypossibleloss
          runbook_url: file:///usr/share/doc/outbox-relay/runbook.md#outboxrelaypossibleloss
      - alert: OutboxRelayAuditUnknown
        expr: |
          max by (namespace, source) (outbox_relay_audit_unknown_rows) > 0
          or max by (namespace, source) (last_over_time(outbox_relay_audit_unknown_rows[10m]))
            and on (namespace, source) outbox_relay:rows_held{alertname="OutboxRelayAuditUnknown"}
        labels: {severity: ticket}
        annotations:
          summary: "the audit of the relay {{ $labels.source }} could not check {{ $value }} rows"
          runbook: docs/runbook.md#outboxrelayauditunknown
          runbook_url: file:///usr/share/doc/outbox-relay/runbook.md#outboxrelayauditunknown
      - alert: OutboxRelayPoisonRows
        expr: |
          max by (namespace, source, reason) (outbox_relay_row_problems{code="rows_skipped"})
          or max by (namespace, source, reason) (outbox_relay:rows_held{alertname="OutboxRelayPoisonRows"})
          or on (namespace, source) max by (namespace, source) (outbox_relay_problems{code="rows_skipped"}) > 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "the relay {{ $labels.source }} dropped rows that it can never publish ({{ $labels.reason }})"
          runbook: docs/runbook.md#outboxrelaypoisonrows
          runbook_url: file:///usr/share/doc/outbox-relay/runbook.md#outboxrelaypoisonrows
      - alert: OutboxRelayDeadLetters
        expr: |
          max by (namespace, source, reason) (outbox_relay_row_problems{code="dead_letters"})
          or max by (namespace, source, reason) (outbox_relay:rows_held{alertname="OutboxRelayDeadLetters"})
          or on (namespace, source) max by (namespace, source) (outbox_relay_problems{code="dead_letters"}) > 0
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: "the relay {{ $labels.source }} wrote dead letters ({{ $labels.reason }})"
          runbook: docs/runbook.md#outboxrelaydeadletters
          runbook_url: file:///usr/share/doc/outbox-relay/runbook.md#outboxrelaydeadletters
      - alert: OutboxRelayDeadLettersWaiting
        expr: |
          max by (namespace, source, topic) (outbox_relay_oldest_dead_letter_seconds) > 3600
          or max by (namespace, source, topic) (outbox_relay:rows_held{alertname="OutboxRelayDeadLettersWaiting"})
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "dead letters of the relay {{ $labels.source }} in {{ $labels.topic }} are over an hour old"
          runbook: docs/runbook.md#outboxrelaydeadletterswaiting
          runbook_url: file:///usr/share/doc/outbox-relay/runbook.md#outboxrelaydeadletterswaiting
      - alert: OutboxRelayRowsUpdated
        expr: |
          max by (namespace, source) (outbox_relay_updated_rows) > 0
          or max by (namespace, source) (last_over_time(outbox_relay_updated_rows[10m]))
            and on (namespace, source) outbox_relay:rows_held{alertname="OutboxRelayRowsUpdated"}
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $value }} rows of the relay {{ $labels.source }} have an UPDATE that is not published"
          runbook: docs/runbook.md#outboxrelayrowsupdated
          runbook_url: file:///usr/share/doc/outbox-relay/runbook.md#outboxrelayrowsupdated
      - alert: OutboxRelayTableRenamed
        expr: |
          max by (namespace, source) (outbox_relay_problems{code="table_renamed"}) > 0
          or max by (namespace, source) (outbox_relay:rows_held{alertname="OutboxRelayTableRenamed"})
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "a renamed table of the relay {{ $labels.source }} has new rows and no rule"
          runbook: docs/runbook.md#outboxrelaytablerenamed
          runbook_url: file:///usr/share/doc/outbox-relay/runbook.md#outboxrelaytablerenamed
      - alert: OutboxRelayKeysParked
        expr: |
          max by (namespace, source) (outbox_relay_parked_keys) > 0
          or max by (namespace, source) (last_over_time(outbox_relay_parked_keys[10m]))
            and on (namespace, source) outbox_relay:rows_held{alertname="OutboxRelayKeysParked"}
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "the relay {{ $labels.source }} dead-letters every row of {{ $value }} keys"
          runbook: docs/runbook.md#outboxrelaykeysparked
          runbook_url: file:///usr/share/doc/outbox-relay/runbook.md#outboxrelaykeysparked
      - alert: OutboxRelayRowsFailed
        # A row that was given up keeps its mark.
        expr: |
          max by (namespace, source, table) (outbox_relay_failed_rows) > 0
          and on (namespace, source) outbox_relay_problems{code=~"rows_skipped|dead_letters"} > 0
          or max by (namespace, source, table) (last_over_time(outbox_relay_failed_rows[10m]))
            and on (namespace, source, table) outbox_relay:rows_held{alertname="OutboxRelayRowsFailed"}
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $value }} rows of {{ $labels.table }} are marked as failed"
          runbook: docs/runbook.md#outboxrelayrowsfailed
          runbook_url: file:///usr/share/doc/outbox-relay/runbook.md#outboxrelayrowsfailed
      - alert: OutboxRelayHaltSkipped
        expr: |
          group by (namespace, source, reason) (
            increase(outbox_relay_skips_total[10m]) > 0
            or (outbox_relay_skips_total > 0 unless outbox_relay_skips_total offset 10m
              unless (outbox_relay_skips_total
                == last_over_time(outbox_relay_skips_total[1d] offset 10m)
                unless on (job, instance) outbox_relay_ready offset 10m))
            or ALERTS{alertname="OutboxRelayHaltSkipped"}
          )
          and on (namespace, source) outbox_relay_problems{code=~"rows_skipped|dead_letters|possible_loss"} > 0
          or max by (namespace, source, reason) (outbox_relay:rows_held{alertname="OutboxRelayHaltSkipped"})
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: "an operator skipped a halt of the relay {{ $labels.source }} ({{ $labels.reason }})"
          runbook: docs/runbook.md#outboxrelayhaltskipped
          runbook_url: file:///usr/share/doc/outbox-relay/runbook.md#outboxrelayhaltskipped
      - alert: OutboxRelayTransactionsDropped
        # A listed problem has its own page. That leaves a failover in which MySQL lost what Kafka already has.
        expr: |
          group by (namespace, source) (
            increase(outbox_relay_given_up_transactions_total[10m]) > 0
            or (outbox_relay_given_up_transactions_total > 0 unless outbox_relay_given_up_transactions_total offset 10m
              unless (outbox_relay_given_up_transactions_total
                == last_over_time(outbox_relay_given_up_transactions_total[1d] offset 10m)
                unless on (job, instance) outbox_relay_ready offset 10m))
            or increase(outbox_relay_ignored_statement_writes_total[10m]) > 0
            or (outbox_relay_ignored_statement_writes_total > 0
              unless outbox_relay_ignored_statement_writes_total
                <= last_over_time(outbox_relay_ignored_statement_writes_total[1d] offset 10m))
            or increase(outbox_relay_skipped_xa_commits_total[10m]) > 0
            or (outbox_relay_skipped_xa_commits_total > 0
              unless outbox_relay_skipped_xa_commits_total
                <= last_over_time(outbox_relay_skipped_xa_commits_total[1d] offset 10m))
          )
          unless on (namespace, source)
            max_over_time(outbox_relay_possible_losses{reason=~"purged|skipped|binlog_reset|other_server"}[15m]) > 0
          unless on (namespace, source) max_over_time(outbox_relay_problems{code="server_restored"}[15m]) > 0
          or max by (namespace, source) (outbox_relay:rows_held{alertname="OutboxRelayTransactionsDropped"})
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "the relay {{ $labels.source }} gave up transactions that may have had outbox rows"
          runbook: docs/runbook.md#outboxrelaytransactionsdropped
          runbook_url: file:///usr/share/doc/outbox-relay/runbook.md#outboxrelaytransactionsdropped
      - alert: OutboxRelayMarkingAbandoned
        # Kafka has these rows. The counter alone decides only where status may not list them: after a refused delete,
        # and if the relay neither measures its pending rows nor reads them back.
        expr: |
          group by (namespace, source, reason) (
            outbox_relay_mark_abandoned_total > 0
              and on (namespace, source) outbox_relay_problems{code="rows_pending"} > 0
            or (
              increase(outbox_relay_mark_abandoned_total[10m]) > 0
              or (outbox_relay_mark_abandoned_total > 0 unless outbox_relay_mark_abandoned_total offset 10m
                unless (outbox_relay_mark_abandoned_total
                  == last_over_time(outbox_relay_mark_abandoned_total[1d] offset 10m)
                  unless on (job, instance) outbox_relay_ready offset 10m))
            ) unless (
              last_over_time(outbox_relay_mark_abandoned_total{reason!="refused"}[10m]) and on (namespace, source) (
                last_over_time(outbox_relay_oldest_pending_seconds[1h])
                or last_over_time(outbox_relay_audit_delay_seconds[10m])
              )
            )
          )
          or max by (namespace, source, reason) (outbox_relay:rows_held{alertname="OutboxRelayMarkingAbandoned"})
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: "the relay {{ $labels.source }} left rows unmarked for good ({{ $labels.reason }})"
          runbook: docs/runbook.md#outboxrelaymarkingabandoned
          runbook_url: file:///usr/share/doc/outbox-relay/runbook.md#outboxrelaymarkingabandoned
      - alert: OutboxRelaySourceWarning
        expr: |
          max by (namespace, source, check) (outbox_relay_source_warnings) > 0
          or max by (namespace, source, check) (outbox_relay:rows_held{alertname="OutboxRelaySourceWarning"})
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "the relay {{ $labels.source }} may miss or reorder rows ({{ $labels.check }})"
          runbook: docs/runbook.md#outboxrelaysourcewarning
          runbook_url: file:///usr/share/doc/outbox-relay/runbook.md#outboxrelaysourcewarning
      - alert: OutboxRelayRecordsNearExpiry
        expr: |
          max by (namespace, source) (outbox_relay_record_age_ratio) >= 0.5
          or max by (namespace, source) (outbox_relay:rows_held{alertname="OutboxRelayRecordsNearExpiry"})
        labels: {severity: page}
        annotations:
          summary: "records of the relay {{ $labels.source }} are near their topic's retention or timestamp limit"
          runbook: docs/runbook.md#outboxrelayrecordsnearexpiry
          runbook_url: file:///usr/share/doc/outbox-relay/runbook.md#outboxrelayrecordsnearexpiry
      - alert: OutboxRelayServerRestored
        # The same restore may have paged as a halt or a possible loss.
        expr: |
          max by (namespace, source) (outbox_relay_problems{code="server_restored"}) > 0
          unless on (namespace, source)
            ALERTS{alertname=~"OutboxRelay(Halted|PossibleLoss)", reason=~"diverged|binlog_reset"}
          or max by (namespace, source) (outbox_relay:rows_held{alertname="OutboxRelayServerRestored"})
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "the server of the relay {{ $labels.source }} has lost published events, or reuses their ids"
          runbook: docs/runbook.md#outboxrelayserverrestored
          runbook_url: file:///usr/share/doc/outbox-relay/runbook.md#outboxrelayserverrestored

  # These alerts need no record.
  - name: outbox-relay-processes
    rules:
      - alert: OutboxRelayDown
        expr: |
          group by (namespace, source) (last_over_time(outbox_relay_ready[7d]))
          unless group by (namespace, source) (outbox_relay_ready)
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "no instance of the relay {{ $labels.source }} responds"
          runbook: docs/runbook.md#outboxrelaydown
          runbook_url: file:///usr/share/doc/outbox-relay/runbook.md#outboxrelaydown
      - alert: OutboxRelayNoMetrics
        expr: absent_over_time(outbox_relay_ready[10m])
        for: 5m # a new Prometheus evaluates this before its first scrape
        labels: {severity: page}
        annotations:
          summary: "no relay was scraped for 10 minutes"
          runbook: docs/runbook.md#outboxrelaynometrics
          runbook_url: file:///usr/share/doc/outbox-relay/runbook.md#outboxrelaynometrics
      - alert: OutboxRelayRestarting
        expr: |
          group by (namespace, source, instance) (
            last_over_time(outbox_relay_ready[15m]) and on (job, instance) changes(process_start_time_seconds[15m]) > 3
          )
        labels: {severity: page}
        annotations:
          summary: "the relay {{ $labels.source }} keeps restarting"
          runbook: docs/runbook.md#outboxrelayrestarting
          runbook_url: file:///usr/share/doc/outbox-relay/runbook.md#outboxrelayrestarting

      # Another relay, which "outbox-relay watch --follow" checks. This alert needs none of the others.
      - alert: OutboxRelayWatch
        expr: |
          group by (namespace, table) (
            outbox_relay_watch_missing_rows > 0
            or increase(outbox_relay_watch_reordered_rows_total[15m]) > 0
            or outbox_relay_watch_longest_wait_seconds > 900
            or outbox_relay_watch_check_age_seconds > 900
            or ALERTS{alertname="OutboxRelayWatch", alertstate="firing"}
              and on (namespace, table) last_over_time(outbox_relay_watch_check_age_seconds[10m])
              unless on (namespace, table) outbox_relay_watch_check_age_seconds
          )
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "events of {{ $labels.table }} are missing, reordered or long overdue, or cannot be checked"
          runbook: docs/runbook.md#outboxrelaywatch
          runbook_url: file:///usr/share/doc/outbox-relay/runbook.md#outboxrelaywatch
