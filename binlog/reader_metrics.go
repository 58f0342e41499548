package binlog

import (
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"outbox-relay/internal/support/labels"
)

// metrics are the metrics of one Reader. The registerer adds the label "source".
type metrics struct {
	readBytes      prometheus.Counter
	transactions   prometheus.Counter
	ignored        *prometheus.CounterVec // table, kind
	tables         labels.Bounded
	connects       prometheus.Counter
	connected      prometheus.Gauge
	spooled        prometheus.Gauge
	xaPending      prometheus.Gauge
	xaOldest       atomic.Int64 // Unix microseconds of the oldest pending PREPARE; 0 if there is none
	gap            prometheus.Gauge
	diverged       prometheus.Gauge
	givenUp        *prometheus.CounterVec // policy
	statementsSeen prometheus.Counter
	unknownXA      prometheus.Counter
	warnings       *prometheus.GaugeVec // check
	replicaDelay   prometheus.Gauge
}

func newMetrics(reg prometheus.Registerer) *metrics {
	with := promauto.With(reg) // registers nothing if reg is nil
	m := &metrics{
		tables: labels.Bounded{Limit: 1000},
		readBytes: with.NewCounter(prometheus.CounterOpts{
			Name: "outbox_relay_read_bytes_total",
			Help: "Bytes of binlog received from the source.",
		}),
		transactions: with.NewCounter(prometheus.CounterOpts{
			Name: "outbox_relay_read_transactions_total",
			Help: "Transactions read from the source, with or without outbox rows.",
		}),
		ignored: with.NewCounterVec(prometheus.CounterOpts{
			Name: "outbox_relay_ignored_changes_total",
			Help: "Changes to an outbox table that publish nothing.",
		}, []string{"table", "kind"}),
		connects: with.NewCounter(prometheus.CounterOpts{
			Name: "outbox_relay_source_connects_total",
			Help: "Replication connections opened.",
		}),
		connected: with.NewGauge(prometheus.GaugeOpts{
			Name: "outbox_relay_source_connected",
			Help: "1 while the replication connection is open.",
		}),
		spooled: with.NewGauge(prometheus.GaugeOpts{
			Name: "outbox_relay_spooled_bytes",
			Help: "Bytes of open transactions held on disk.",
		}),
		xaPending: with.NewGauge(prometheus.GaugeOpts{
			Name: "outbox_relay_xa_pending",
			Help: "Prepared XA branches waiting for a commit or rollback.",
		}),
		gap: with.NewGauge(prometheus.GaugeOpts{
			Name: "outbox_relay_gap_transactions",
			Help: "Unread transactions that the source had purged at the last connect.",
		}),
		diverged: with.NewGauge(prometheus.GaugeOpts{
			Name: "outbox_relay_diverged_transactions",
			Help: "Transactions already read that the source lacked at the last connect.",
		}),
		givenUp: with.NewCounterVec(prometheus.CounterOpts{
			Name: "outbox_relay_given_up_transactions_total",
			Help: "Transactions given up under on_divergence: continue or on_gap: skip.",
		}, []string{"policy"}),
		statementsSeen: with.NewCounter(prometheus.CounterOpts{
			Name: "outbox_relay_ignored_statement_writes_total",
			Help: "Statement-format changes skipped under on_statement_write: ignore.",
		}),
		unknownXA: with.NewCounter(prometheus.CounterOpts{
			Name: "outbox_relay_skipped_xa_commits_total",
			Help: "Commits of unknown XA branches skipped under on_unknown_xa: skip.",
		}),
		warnings: with.NewGaugeVec(prometheus.GaugeOpts{
			Name: "outbox_relay_source_warnings",
			Help: "Problems that the latest checks found on the server being read.",
		}, []string{"check"}),
		replicaDelay: with.NewGauge(prometheus.GaugeOpts{
			Name: "outbox_relay_replica_delay_seconds",
			Help: "How far the server being read lags behind its own source; 0 for a primary.",
		}),
	}
	m.warnings.WithLabelValues("table_missing") // so that the metric exists while all is well
	with.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "outbox_relay_xa_oldest_age_seconds",
		Help: "Age of the oldest prepared XA branch; 0 if there is none.",
	}, func() float64 {
		oldest := m.xaOldest.Load()
		if oldest == 0 {
			return 0
		}
		return max(time.Since(time.UnixMicro(oldest)).Seconds(), 0)
	})
	return m
}
