package watch

import (
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// Metrics show the last report of a Watcher that follows.
type Metrics struct {
	delay prometheus.Histogram
	last  atomic.Pointer[shownRound]
}

type shownRound struct {
	Counts

	longestWait float64
	at          time.Time
}

// NewMetrics registers the metrics of one table.
func NewMetrics(reg prometheus.Registerer, table string) *Metrics {
	const prefix = "outbox_relay_watch_"
	labels := prometheus.Labels{"table": table}
	m := &Metrics{delay: prometheus.NewHistogram(prometheus.HistogramOpts{
		Name: prefix + "delay_seconds", ConstLabels: labels, Buckets: prometheus.ExponentialBuckets(0.01, 3, 12),
		Help: "Time from a row to the timestamp of the other relay's record.",
	})}
	m.last.Store(&shownRound{at: time.Now()})
	reg.MustRegister(m.delay)
	gauge := func(name, help string, value func(*shownRound) float64) {
		reg.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: prefix + name, Help: help, ConstLabels: labels},
			func() float64 { return value(m.last.Load()) }))
	}
	counter := func(name, help string, value func(*shownRound) int64) {
		reg.MustRegister(prometheus.NewCounterFunc(
			prometheus.CounterOpts{Name: prefix + name, Help: help, ConstLabels: labels},
			func() float64 { return float64(value(m.last.Load())) }))
	}
	gauge("missing_rows", "Rows that the other relay has passed, and that have no record.",
		func(r *shownRound) float64 { return float64(r.Missing) })
	gauge("waiting_rows", "Rows that are late, and that the other relay may still send.",
		func(r *shownRound) float64 { return float64(r.Waiting) })
	gauge("unknown_rows", "Rows without a record that watch could not check.",
		func(r *shownRound) float64 { return float64(r.Unknown) })
	gauge("longest_wait_seconds", "Age of the oldest waiting row, or 0.",
		func(r *shownRound) float64 { return r.longestWait })
	gauge("check_age_seconds", "Time since watch last finished a comparison, or since it started.",
		func(r *shownRound) float64 { return time.Since(r.at).Seconds() })
	counter("delivered_rows_total", "Rows whose record watch has found.",
		func(r *shownRound) int64 { return r.Delivered })
	counter("late_rows_total", "Rows whose record arrived after more than --late.",
		func(r *shownRound) int64 { return r.Late - r.Waiting })
	counter("repeated_rows_total", "Rows with more than one record.",
		func(r *shownRound) int64 { return r.Repeated })
	counter("reordered_rows_total", "Rows that arrived after a later row of their key.",
		func(r *shownRound) int64 { return r.Reordered })
	return m
}

func (m *Metrics) show(r *Report) { m.last.Store(&shownRound{r.Counts, r.LongestWait, time.Now()}) }
