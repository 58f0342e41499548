package afterpublish

import (
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

// This file defines the Prometheus metrics for marking and deleting outbox rows. The marker, retention and the poller
// share one Metrics value, which outlives their sessions.

// Metrics count the relay's writes to outbox tables.
type Metrics struct {
	Published, Failed prometheus.Counter // rows that were marked as published, or as failed
	Deleted           prometheus.Counter // rows that were deleted or moved to an archive
	Failures          prometheus.Counter // attempts to write that ended in an error
	Refused           prometheus.Counter // published rows that stay because the server refuses to write them

	abandoned *prometheus.CounterVec // times that the cleanup left rows in their table, by reason
	retention *retentionGauges       // retention's gauges for each table
	marker    atomic.Pointer[Marker] // the running Marker, which provides the lag gauge; nil if none is running
}

// These are the values of the label "reason" of outbox_relay_mark_abandoned_total. They say why rows were not marked or
// deleted.
const (
	reasonChanged  = "changed"  // the row no longer matches what was published, or its table's key or name changed
	reasonPurged   = "purged"   // the server no longer provides the binlog that contains the rows
	reasonOverflow = "overflow" // the checkpoint had no room to keep track of the rows
	reasonRefused  = "refused"  // the server rejected the DELETE, for example because of a foreign key
)

// NewMetrics creates the metrics, and registers them with reg unless reg is nil.
func NewMetrics(reg prometheus.Registerer) *Metrics {
	f := promauto.With(reg)
	marked := f.NewCounterVec(prometheus.CounterOpts{
		Name: "outbox_relay_marked_rows_total", Help: "Outbox rows marked as published or failed.",
	}, []string{"status"})
	m := &Metrics{
		Published: marked.WithLabelValues("published"), Failed: marked.WithLabelValues("failed"),
		Deleted: f.NewCounter(prometheus.CounterOpts{
			Name: "outbox_relay_deleted_rows_total", Help: "Published outbox rows deleted or moved to the archive.",
		}),
		Failures: f.NewCounter(prometheus.CounterOpts{
			Name: "outbox_relay_mark_failures_total", Help: "Failed attempts to mark or delete rows. They are retried.",
		}),
		abandoned: f.NewCounterVec(prometheus.CounterOpts{
			Name: "outbox_relay_mark_abandoned_total", Help: "Times that the cleanup left rows in their table.",
		}, []string{"reason"}),
		retention: newRetentionGauges(),
	}

	if reg != nil {
		reg.MustRegister(m.retention)
	}
	f.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "outbox_relay_mark_lag_seconds",
		Help: "For how long the oldest published rows have been due to be marked or deleted; always 0 in poll mode.",
	}, func() float64 { return m.marker.Load().lag().Seconds() })

	// Create each series, so that it is exported as 0 before its first increment.
	for _, reason := range []string{reasonChanged, reasonPurged, reasonOverflow, reasonRefused} {
		m.abandoned.WithLabelValues(reason)
	}
	m.Refused = m.abandoned.WithLabelValues(reasonRefused)
	return m
}
