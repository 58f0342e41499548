package afterpublish

import (
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

// Metrics count the relay's writes to outbox tables.
type Metrics struct {
	Published, Failed prometheus.Counter // rows marked so
	Deleted           prometheus.Counter
	Failures          prometheus.Counter // attempts to write that ended in an error
	Refused           prometheus.Counter // published rows that stay because the server refuses to write them

	abandoned *prometheus.CounterVec
	retention *retentionGauges
	marker    atomic.Pointer[Marker] // the one that runs, or nil
}

// Why rows are left unmarked.
const (
	reasonChanged  = "changed"
	reasonPurged   = "purged"
	reasonOverflow = "overflow"
	reasonRefused  = "refused"
)

// NewMetrics registers the metrics, unless reg is nil.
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
	for _, reason := range []string{reasonChanged, reasonPurged, reasonOverflow, reasonRefused} {
		m.abandoned.WithLabelValues(reason)
	}
	m.Refused = m.abandoned.WithLabelValues(reasonRefused)
	return m
}
