# Alerts for Prometheus (rule_files). A relay is identified by its name, the label source, and on Kubernetes also by
# its namespace. Each description says what is wrong, whether data is at risk, and what to do.
#
# This file is in the Helm chart, which can read only its own files. deploy/prometheus-rules.yaml links to it.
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

      # An instance that is cut off from MySQL still reports the role active after the standby has taken over. This record
      # has the instances that are not ready while another one is active and ready, and so is delivering every row.
      - record: outbox_relay:replaced
        expr: |
          outbox_relay_ready == 0
          and on (namespace, source) (outbox_relay_ready == 1 and ignoring (role) outbox_relay_role{role="active"} == 1)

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
          summary: "Relay {{ $labels.source }} is not publishing, because none of its instances is active"
          description: >-
            The instances are running, but none has taken over as the active instance. New rows wait in MySQL, and are
            safe for as long as MySQL keeps them and their binlog. Run "outbox-relay status" to see whether MySQL or the
            checkpoint store is unavailable. If every instance is a ready standby, look for a frozen or unscraped
            instance that still holds the leader lease.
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
          summary: "Relay {{ $labels.source }} has {{ $value }} active instances instead of one"
          description: >-
            Run "outbox-relay status" on each instance. If one reports that its leader lease has expired, no data is at
            risk: that instance is cut off from MySQL, and becomes a standby once you repair its network path. If the
            instances hold their leases on different MySQL servers, rows can be published twice, so stop the one with
            the wrong source.address. Also check that Prometheus does not scrape one instance twice.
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
          summary: "Relay {{ $labels.source }} no longer has a standby"
          description: >-
            No data is at risk, but no instance can take over if the active instance fails. Start the standby again. If
            you removed the standby on purpose, this alert clears within a day.
          runbook: docs/runbook.md#outboxrelaystandbylost
          runbook_url: file:///usr/share/doc/outbox-relay/runbook.md#outboxrelaystandbylost
      - alert: OutboxRelayHalted
        expr: |
          max by (namespace, source, reason) (outbox_relay_halted
            unless on (namespace, source, instance) outbox_relay:replaced) == 1
          or max by (namespace, source, reason) (outbox_relay:held{alertname="OutboxRelayHalted"})
        labels: {severity: page}
        annotations:
          summary: "Relay {{ $labels.source }} has halted and is not publishing to any topic ({{ $labels.reason }})"
          description: >-
            The relay stopped publishing because continuing could lose a row. New rows wait in MySQL, and are safe for
            as long as MySQL keeps them and their binlog. If the reason is "purged", some binlogs are already gone, so
            stop any job that deletes outbox rows. Run "outbox-relay status" for the cause and the steps that resolve
            it. Do not reset the checkpoint unless a step tells you to.
          runbook: docs/runbook.md#outboxrelayhalted
          runbook_url: file:///usr/share/doc/outbox-relay/runbook.md#outboxrelayhalted
      - alert: OutboxRelayNotPublishing
        expr: |
          group by (namespace, source) (outbox_relay_ready == 0
            and ignoring (role) outbox_relay_role{role="active"} == 1
            unless on (namespace, source, instance) outbox_relay:replaced)
          unless group by (namespace, source) (outbox_relay_halted == 1)
          unless group by (namespace, source) (outbox_relay_paused == 1
            and ignoring (role) outbox_relay_role{role="active"} == 1)
          unless group by (namespace, source) (outbox_relay_stalled_topics > 0)
          or max by (namespace, source) (outbox_relay:held{alertname="OutboxRelayNotPublishing"})
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "Relay {{ $labels.source }} cannot use MySQL, Kafka or its checkpoint store"
          description: >-
            The active instance has not been ready for 5 minutes, and has probably stopped publishing. New rows wait in
            MySQL, and are safe for as long as MySQL keeps them and their binlog. Run "outbox-relay status" to see which
            server is failing. The relay keeps retrying, and needs no restart once that server works again.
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
          summary: "Instance {{ $labels.instance }} of relay {{ $labels.source }} is not ready"
          description: >-
            If this instance is a standby, publishing is not affected, but a failover to it may not work. Run
            "outbox-relay status" on this instance to see why it is not ready, and "outbox-relay check" to test its
            access to MySQL and Kafka.
          runbook: docs/runbook.md#outboxrelaynotready
          runbook_url: file:///usr/share/doc/outbox-relay/runbook.md#outboxrelaynotready
      - alert: OutboxRelayPaused
        expr: |
          max by (namespace, source) (outbox_relay_paused) == 1
          or max by (namespace, source) (outbox_relay:held{alertname="OutboxRelayPaused"})
        for: 1h
        labels: {severity: page}
        annotations:
          summary: "Relay {{ $labels.source }} or its standby has been paused for an hour"
          description: >-
            Someone ran "outbox-relay pause". A paused relay publishes nothing, even after a restart or a failover. New
            rows wait in MySQL, and are safe for as long as MySQL keeps them and their binlog. Find out why the relay
            was paused, and run "outbox-relay resume" on each paused instance before the binlog retention ends.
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
          summary: "Instance {{ $labels.instance }} of relay {{ $labels.source }} could not reload its configuration"
          description: >-
            The instance still runs with its previous configuration, so your change has not taken effect. Run
            "outbox-relay status" on the instance to see the error, then correct the file and reload again. Do not
            restart the instance while the file is invalid.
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
          summary: >-
            A certificate that relay {{ $labels.source }} uses for {{ $labels.section }}.tls expires soon or has expired
          description: >-
            No data is at risk, and open connections keep working. New connections fail once the certificate has
            expired, so a restart or a failover could then stop publishing. Run "outbox-relay check" on
            {{ $labels.instance }} to see which certificate it is, and renew that certificate. The relay needs no
            restart.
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
          summary: "Relay {{ $labels.source }} is {{ $value | humanizeDuration }} behind MySQL"
          description: >-
            Events are reaching Kafka late. The waiting rows are safe for as long as MySQL keeps them and their binlog.
            If the lag is falling, the relay is catching up. Otherwise run "outbox-relay status", and check the
            dashboard for a stalled topic, a lagging replica, a slow Kafka cluster or a CPU limit.
          runbook: docs/runbook.md#outboxrelaybehind
          runbook_url: file:///usr/share/doc/outbox-relay/runbook.md#outboxrelaybehind
      - alert: OutboxRelayTopicStalled
        # A record that its topic refuses halts the relay, and counts as a stall too. The halt has paged already.
        expr: |
          max by (namespace, source) (
            (outbox_relay_stalled_topics > 0 or outbox_relay_schema_registry_stalled > 0)
            unless on (namespace, source, instance) outbox_relay:replaced
          )
          unless on (namespace, source) (
            outbox_relay_halted{reason="poison"}
            unless on (namespace, source) outbox_relay_problems{code="topic_stalled"} > 0
          )
          or max by (namespace, source) (outbox_relay:held{alertname="OutboxRelayTopicStalled"})
        for: 5m
        labels: {severity: page}
        annotations:
          summary: >-
            {{- $of := printf `and on (source) label_replace(vector(1), "source", %q, "", "")` $labels.source -}}
            Relay {{ $labels.source }} cannot publish to
            {{ if printf `outbox_relay_stall_blocks_others == 1 %s` $of | query }}any Kafka topic
            {{- else }}one or more Kafka topics{{ end }}
          description: |-
            {{- $of := printf `and on (source) label_replace(vector(1), "source", %q, "", "")` $labels.source }}
            {{- range printf `sort_desc(topk(10, outbox_relay_stalled_age_seconds %s))` $of | query }}
            {{- $topic := .Labels.topic }}Topic {{ $topic }} has been waiting for {{ .Value | humanizeDuration }}
            {{- range printf `outbox_relay_stalled_rows{topic=%q} %s` $topic $of | query }} (rows: at least {{ .Value }})
            {{- end }}.
            {{ end }}
            {{- range printf `outbox_relay_stall_blocks_others %s` $of | printf `max(%s)` | query }}
            {{- if eq .Value 0.0 }}Other topics are still being published.
            {{- else }}All topics have stopped. Check first whether the Kafka brokers are up.{{ end }}
            {{ end -}}
            The relay keeps the waiting rows, and publishes them as soon as their topic works again.
            {{- range printf `outbox_relay_stall_room_bytes %s` $of | query }}
            The spool has room for another {{ .Value | humanize1024 }}B of waiting rows.{{ end }}
            {{- $left := `outbox_relay_binlog_retention_seconds - outbox_relay_lag_seconds` }}
            {{- range printf `(%s) %s` $left $of | query }}
            {{ if gt .Value 0.0 }}MySQL keeps the binlog of these rows for another {{ .Value | humanizeDuration }}.
            {{- else }}MySQL may have purged the binlog of these rows, so do not restart or reload the relay.{{ end }}
            {{- end }}
            Run "outbox-relay status" for the cause, such as a broker outage or a missing topic, ACL or schema.
          runbook: docs/runbook.md#outboxrelaytopicstalled
          runbook_url: file:///usr/share/doc/outbox-relay/runbook.md#outboxrelaytopicstalled
      - alert: OutboxRelayPurgeNear
        expr: |
          max by (namespace, source) (outbox_relay_purge_near
            unless on (namespace, source, instance) outbox_relay:replaced) == 1
          or max by (namespace, source) (outbox_relay:held{alertname="OutboxRelayPurgeNear"})
        labels: {severity: page}
        annotations:
          summary: "MySQL may soon purge binlogs that relay {{ $labels.source }} still needs"
          description: >-
            Rows that are not in Kafka yet can be lost when their binlog is purged. Raise the binlog retention now, and
            stop any job that purges binlogs or deletes outbox rows. Then run "outbox-relay status" to see why the relay
            is behind. Do not restart the relay first, because it may hold the only copy of some rows.
          runbook: docs/runbook.md#outboxrelaypurgenear
          runbook_url: file:///usr/share/doc/outbox-relay/runbook.md#outboxrelaypurgenear
      - alert: OutboxRelayCheckpointStale
        # It would fire before the page of an outage, so it yields to a pending one too.
        expr: |
          max by (namespace, source) (outbox_relay_checkpoint_age_seconds
            unless on (namespace, source, instance) outbox_relay:replaced) > 60
          unless on (namespace, source) ALERTS{alertname=~"OutboxRelay(NobodyActive|NotPublishing)"}
          or max by (namespace, source) (last_over_time(outbox_relay_checkpoint_age_seconds[10m]))
            and on (namespace, source) outbox_relay:held{alertname="OutboxRelayCheckpointStale"}
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: "Relay {{ $labels.source }} has not saved its checkpoint for {{ $value | humanizeDuration }}"
          description: >-
            No rows are lost, but a restart would publish every row since the last save again. With exactly-once
            delivery, publishing waits until the checkpoint can be saved. Run "outbox-relay status" to see the error,
            and repair the checkpoint store without restarting the relay.
          runbook: docs/runbook.md#outboxrelaycheckpointstale
          runbook_url: file:///usr/share/doc/outbox-relay/runbook.md#outboxrelaycheckpointstale
      - alert: OutboxRelayXAStuck
        expr: |
          max by (namespace, source) (outbox_relay_xa_oldest_age_seconds) > 3600
          or max by (namespace, source) (last_over_time(outbox_relay_xa_oldest_age_seconds[10m]))
            and on (namespace, source) outbox_relay:held{alertname="OutboxRelayXAStuck"}
        labels: {severity: ticket}
        annotations:
          summary: >-
            Relay {{ $labels.source }} has waited {{ $value | humanizeDuration }} for a prepared XA transaction to end
          description: >-
            Other rows are still being published. However, a restart needs the binlog in which this transaction was
            prepared, so MySQL must not purge that binlog. Find the transaction with XA RECOVER, and have its
            transaction manager commit it or roll it back.
          runbook: docs/runbook.md#outboxrelayxastuck
          runbook_url: file:///usr/share/doc/outbox-relay/runbook.md#outboxrelayxastuck
      - alert: OutboxRelayMarkingBehind
        expr: |
          group by (namespace, source) (
            (
              outbox_relay_mark_lag_seconds > 300
              unless outbox_relay_mark_lag_seconds - 2 * outbox_relay_audit_delay_seconds <= 300
              or increase(outbox_relay_mark_failures_total[5m]) > 0
            )
            unless on (namespace, source, instance) outbox_relay:replaced
          )
          unless on (namespace, source)
            ALERTS{alertname=~"OutboxRelay(NobodyActive|NotPublishing)", alertstate="firing"}
          or max by (namespace, source) (outbox_relay:held{alertname="OutboxRelayMarkingBehind"})
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "Relay {{ $labels.source }} is failing or too slow to mark or delete published rows"
          description: >-
            No rows are lost, but the outbox table keeps growing. Run "outbox-relay status" to see the cause. The usual
            causes are a missing privilege, a read-only server and a long-running lock.
          runbook: docs/runbook.md#outboxrelaymarkingbehind
          runbook_url: file:///usr/share/doc/outbox-relay/runbook.md#outboxrelaymarkingbehind
      - alert: OutboxRelayAuditBehind
        expr: |
          max by (namespace, source) (outbox_relay_audit_lag_seconds - 3 * outbox_relay_audit_delay_seconds
            unless on (namespace, source, instance) outbox_relay:replaced) > 300
          unless on (namespace, source) (outbox_relay_paused == 1
            and ignoring (role) outbox_relay_role{role="active"} == 1)
          unless on (namespace, source)
            ALERTS{alertname=~"OutboxRelay(NobodyActive|NotPublishing)", alertstate="firing"}
          or max by (namespace, source) (outbox_relay:held{alertname="OutboxRelayAuditBehind"})
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "The audit of relay {{ $labels.source }} has fallen behind"
          description: >-
            The audit has not verified that recent rows reached Kafka, so a missing row would not be reported yet. The
            cleanup does not delete those rows in the meantime. Run "outbox-relay status" to see the cause. The usual
            causes are a missing Read ACL, a stalled topic and a prepared XA transaction.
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
          summary: "Relay {{ $labels.source }} has reported the problem {{ $labels.code }} for 15 minutes"
          description: >-
            No other alert covers this problem. Run "outbox-relay status" on the active instance and on the standby to
            see what is wrong, whether rows are affected, and what to do. If the problem is a warning about something
            that you intended, silence this alert for that code.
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
          summary: "Rows in {{ $labels.table }} are still pending although they are overdue"
          description: >-
            These rows should have been marked or deleted by now. They are still in the table, but some may be missing
            from Kafka. Run "outbox-relay status" for the next step, or "outbox-relay trace" with the id of a row to see
            what happened to that row.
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
          summary: "{{ $value }} rows in {{ $labels.table }} have a status that the relay does not recognize"
          description: >-
            In poll mode, these rows stay in the table and are never published. In binlog mode, rows are published
            whatever their status is. Run "outbox-relay check" to list the values. Then set the rows that must be
            published to pending. If all new rows have such a status, set after_publish.values.pending to it instead.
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
          summary: "Deleting expired rows from {{ $labels.table }} is {{ $value | humanizeDuration }} behind"
          description: >-
            Publishing is not affected and no data is at risk, but the table is larger than it should be. If the delay
            is not falling, raise after_publish.retention_rate, and check whether a busy server or a lagging replica is
            slowing the deletes down.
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
          summary: "{{ $value }} published rows in {{ $labels.table }} cannot be deleted"
          description: >-
            Publishing is not affected. Either MySQL refuses the delete, the rows have no valid published_at, or their
            topic no longer exists. In the last case the table may have the only copy, so do not delete the rows by
            hand. Run "outbox-relay status" for the cause and the steps that resolve it.
          runbook: docs/runbook.md#outboxrelayretentionkeepsrows
          runbook_url: file:///usr/share/doc/outbox-relay/runbook.md#outboxrelayretentionkeepsrows

      # Dropping rows
      #
      # These alerts follow the problems that status lists.
      - alert: OutboxRelayPossibleLoss
        expr: |
          max by (namespace, source, reason) (outbox_relay_row_problems{code="possible_loss"})
          or max by (namespace, source, reason) (outbox_relay:rows_held{alertname="OutboxRelayPossibleLoss"})
        labels: {severity: page}
        annotations:
          summary: >-
            Rows that relay {{ $labels.source }} should have published may be missing from Kafka ({{ $labels.reason }})
          description: >-
            Data is at risk, although this problem does not stop new rows from being published. Stop any job that
            deletes outbox rows or purges binlogs. Then run "outbox-relay fix", which finds the missing rows and
            publishes them. This alert also fires while fix is recovering from purged binlogs, and clears when fix has
            resolved the problem.
          runbook: docs/runbook.md#outboxrelaypossibleloss
          runbook_url: file:///usr/share/doc/outbox-relay/runbook.md#outboxrelaypossibleloss
      - alert: OutboxRelayAuditUnknown
        expr: |
          max by (namespace, source) (outbox_relay_audit_unknown_rows) > 0
          or max by (namespace, source) (last_over_time(outbox_relay_audit_unknown_rows[10m]))
            and on (namespace, source) outbox_relay:rows_held{alertname="OutboxRelayAuditUnknown"}
        labels: {severity: ticket}
        annotations:
          summary: "The audit of relay {{ $labels.source }} could not check {{ $value }} rows"
          description: >-
            The audit cannot tell whether these rows reached Kafka, for example because their records expired before the
            audit read them. Publishing is not affected. Run "outbox-relay fix" to check the rows again and to publish
            any that are missing.
          runbook: docs/runbook.md#outboxrelayauditunknown
          runbook_url: file:///usr/share/doc/outbox-relay/runbook.md#outboxrelayauditunknown
      - alert: OutboxRelayPoisonRows
        expr: |
          max by (namespace, source, reason) (outbox_relay_row_problems{code="rows_skipped"})
          or max by (namespace, source, reason) (outbox_relay:rows_held{alertname="OutboxRelayPoisonRows"})
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "Relay {{ $labels.source }} skipped rows, which are now missing from Kafka ({{ $labels.reason }})"
          description: >-
            The rows could not be published, and were skipped because of poison.policy or the skip command, or their
            dead letters have expired. The rows are still in their table unless something has deleted them. Run
            "outbox-relay status" to list the rows, correct the rows or their rule, and publish them with
            "outbox-relay fix ID".
          runbook: docs/runbook.md#outboxrelaypoisonrows
          runbook_url: file:///usr/share/doc/outbox-relay/runbook.md#outboxrelaypoisonrows
      - alert: OutboxRelayDeadLetters
        expr: |
          max by (namespace, source, reason) (outbox_relay_row_problems{code="dead_letters"})
          or max by (namespace, source, reason) (outbox_relay:rows_held{alertname="OutboxRelayDeadLetters"})
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: >-
            Relay {{ $labels.source }} sent rows to the dead-letter topic instead of their own topic
            ({{ $labels.reason }})
          description: >-
            Consumers have not received these events. The dead letters are safe until the retention of the dead-letter
            topic ends. Run "outbox-relay status" for the command that lists the causes, correct those causes, and then
            publish the rows with "outbox-relay fix".
          runbook: docs/runbook.md#outboxrelaydeadletters
          runbook_url: file:///usr/share/doc/outbox-relay/runbook.md#outboxrelaydeadletters
      - alert: OutboxRelayDeadLettersWaiting
        expr: |
          max by (namespace, source, topic) (outbox_relay_oldest_dead_letter_seconds) > 3600
          or max by (namespace, source, topic) (outbox_relay:rows_held{alertname="OutboxRelayDeadLettersWaiting"})
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "Dead letters of relay {{ $labels.source }} have waited in {{ $labels.topic }} for over an hour"
          description: >-
            Consumers have not received these events, and Kafka deletes the dead letters when the retention of their
            topic ends. Run "outbox-relay status" for the command that lists the causes, correct those causes, and then
            publish the rows with "outbox-relay fix".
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
          summary: "Relay {{ $labels.source }} did not publish the UPDATE of {{ $value }} outbox rows"
          description: >-
            The relay publishes only INSERTs, so Kafka has the values with which these rows were inserted. Run
            "outbox-relay status" to list the rows, and "outbox-relay fix ID" to publish their current values. Then
            change the application so that it writes each event with a single INSERT.
          runbook: docs/runbook.md#outboxrelayrowsupdated
          runbook_url: file:///usr/share/doc/outbox-relay/runbook.md#outboxrelayrowsupdated
      - alert: OutboxRelayTableRenamed
        expr: |
          max by (namespace, source) (outbox_relay_problems{code="table_renamed"}) > 0
          or max by (namespace, source) (outbox_relay:rows_held{alertname="OutboxRelayTableRenamed"})
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "Relay {{ $labels.source }} is not publishing the new rows of a renamed table"
          description: >-
            No rule matches the new name of the table. Its new rows can still be published for as long as MySQL keeps
            their binlog. Run "outbox-relay status" to see which table it is, add a rule for the table, and reload the
            relay.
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
          summary: "Relay {{ $labels.source }} is sending every row of {{ $value }} keys to the dead-letter topic"
          description: >-
            Each of these keys has a pending dead letter, so its later rows are held back to keep them in order.
            Consumers receive nothing for these keys, but other keys are still being published. Correct the cause that
            "outbox-relay status" reports, and run "outbox-relay fix" before the retention of the dead-letter topic
            ends.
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
          summary: "{{ $value }} rows in {{ $labels.table }} are marked as failed"
          description: >-
            The relay could not publish these rows, so it skipped them or sent them to the dead-letter topic. They are
            still in the table, but consumers have not received them. Run "outbox-relay status" for the cause and the
            command that publishes them.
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
          summary: "An operator skipped a halt of relay {{ $labels.source }} ({{ $labels.reason }})"
          description: >-
            The relay continued without the rows that caused the halt, so those rows may be missing from their topics.
            Run "outbox-relay status" for the commands that publish or discard them.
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
          summary: >-
            Relay {{ $labels.source }} continued past lost or skipped transactions that may have had outbox rows
          description: >-
            MySQL and Kafka may now disagree. Usually a MySQL failover lost transactions that the relay had already
            read, so Kafka may have events that no longer exist in MySQL. Find the transactions in the log of the relay,
            and tell the owners of the consumers. This alert clears by itself after 10 minutes.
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
          summary: >-
            Relay {{ $labels.source }} has stopped trying to mark or delete some published rows ({{ $labels.reason }})
          description: >-
            No rows are lost, because these rows are already in Kafka. However, they are still pending in their table.
            Run "outbox-relay status" to see the cause, and then "outbox-relay fix" to mark or delete them.
          runbook: docs/runbook.md#outboxrelaymarkingabandoned
          runbook_url: file:///usr/share/doc/outbox-relay/runbook.md#outboxrelaymarkingabandoned
      - alert: OutboxRelaySourceWarning
        # This alert and the next repeat the expression of outbox_relay:replaced, which is in another group.
        expr: |
          max by (namespace, source, check) (outbox_relay_source_warnings
            unless on (namespace, source, instance) (outbox_relay_ready == 0 and on (namespace, source)
              (outbox_relay_ready == 1 and ignoring (role) outbox_relay_role{role="active"} == 1))) > 0
          or max by (namespace, source, check) (outbox_relay:rows_held{alertname="OutboxRelaySourceWarning"})
        for: 5m
        labels: {severity: page}
        annotations:
          summary: >-
            {{ if eq $labels.check "login" -}}
            MySQL refuses new logins from relay {{ $labels.source }}
            {{- else -}}
            Relay {{ $labels.source }} has a warning about its MySQL server ({{ $labels.check }})
            {{- end }}
          description: >-
            {{ if eq $labels.check "login" -}}
            No rows are lost, and the relay keeps publishing for as long as its open connections last. Publishing would
            stop at the next reconnect or restart, so do not restart the relay. Run "outbox-relay status" to see why
            the login fails. Correct the password, the account or the certificate, and then reload the relay.
            {{- else -}}
            A check of the server's settings, replication or outbox tables found a problem. Depending on the problem,
            rows may be delayed, missed or published out of order. Run "outbox-relay status" to see the problem and its
            fix. Afterwards, run "outbox-relay verify" to confirm that no row is missing from Kafka.
            {{- end }}
          runbook: docs/runbook.md#outboxrelaysourcewarning
          runbook_url: file:///usr/share/doc/outbox-relay/runbook.md#outboxrelaysourcewarning
      - alert: OutboxRelayRecordsNearExpiry
        expr: |
          max by (namespace, source) (outbox_relay_record_age_ratio
            unless on (namespace, source, instance) (outbox_relay_ready == 0 and on (namespace, source)
              (outbox_relay_ready == 1 and ignoring (role) outbox_relay_role{role="active"} == 1))) >= 0.5
          or max by (namespace, source) (outbox_relay:rows_held{alertname="OutboxRelayRecordsNearExpiry"})
        labels: {severity: page}
        annotations:
          summary: "Records of relay {{ $labels.source }} are close to the age at which Kafka deletes or rejects them"
          description: >-
            A record that is older than the retention of its topic can be deleted before consumers read it, and Kafka
            rejects a record that is older than the timestamp limit of its topic. Run "outbox-relay status" to see the
            topic and the limit. Raise that limit, or remove the rule's timestamp column and kafka.timestamp, and
            restart the relay.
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
          summary: >-
            The MySQL server of relay {{ $labels.source }} has lost events that were already published, or reuses their
            ids
          description: >-
            This usually follows a restore or a failover. New rows can get the ids of events that are already in Kafka,
            so consumers that deduplicate by id could drop them. Run "outbox-relay status", and run the SQL that it
            prints to raise AUTO_INCREMENT. Then tell the owners of the consumers which events were undone.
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
          summary: "Relay {{ $labels.source }} is down: Prometheus cannot scrape any of its instances"
          description: >-
            Unless only the scrape is broken, nothing is being published. New rows wait in MySQL, and are safe for as
            long as MySQL keeps them and their binlog. Read the end of the log to see why the relay stopped, and start
            it again with the same name and checkpoint. If you retired this relay, silence this alert for 7 days.
          runbook: docs/runbook.md#outboxrelaydown
          runbook_url: file:///usr/share/doc/outbox-relay/runbook.md#outboxrelaydown
      - alert: OutboxRelayNoMetrics
        expr: absent_over_time(outbox_relay_ready[10m])
        for: 5m # a new Prometheus evaluates this before its first scrape
        labels: {severity: page}
        annotations:
          summary: "Prometheus has not scraped any outbox-relay for 10 minutes"
          description: >-
            Either every relay is down or the scrape is broken, so the other alerts cannot tell you whether events are
            being published. Check that a relay is running, and that Prometheus lists it as a target. With the Helm
            chart, check that podMonitor.labels matches the podMonitorSelector of Prometheus.
          runbook: docs/runbook.md#outboxrelaynometrics
          runbook_url: file:///usr/share/doc/outbox-relay/runbook.md#outboxrelaynometrics
      - alert: OutboxRelayRestarting
        expr: |
          group by (namespace, source, instance) (
            last_over_time(outbox_relay_ready[15m]) and on (job, instance) changes(process_start_time_seconds[15m]) > 3
          )
        labels: {severity: page}
        annotations:
          summary: "Instance {{ $labels.instance }} of relay {{ $labels.source }} keeps restarting"
          description: >-
            The instance has restarted more than 3 times in 15 minutes. The relay resumes from its checkpoint each time,
            but events can arrive late or twice. Read the end of the previous log to see why the process exited, and
            check whether it ran out of memory or failed a liveness probe.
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
          summary: "Events from {{ $labels.table }} are missing, out of order or overdue, or cannot be checked"
          description: >-
            This alert comes from "outbox-relay watch", which checks your existing publisher. Consumers may be missing
            events. Read the output of watch, which lists the affected rows or explains why watch cannot read MySQL or
            Kafka. If rows are missing, have the publisher send them again.
          runbook: docs/runbook.md#outboxrelaywatch
          runbook_url: file:///usr/share/doc/outbox-relay/runbook.md#outboxrelaywatch
