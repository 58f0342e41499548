package relay

import (
	"reflect"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/internal/support/labels"
)

// metrics are the metrics of a Relay, which outlive its sessions. Those of sources and sinks last only one session. The
// comment of a vector lists its labels. status.Collector exports the gauges that are derived from the status.
type metrics struct {
	tables       labels.Bounded         // values of the label table
	reasons      labels.Bounded         // values of the label reason that are read from dead letters
	rows         *prometheus.CounterVec // table
	aloneRows    *prometheus.CounterVec // table
	snapshotRows *prometheus.CounterVec // table
	overlap      prometheus.Counter
	unmatched    *prometheus.CounterVec // table
	poison       *prometheus.CounterVec // reason
	deadLetters  *prometheus.CounterVec // reason
	skips        *prometheus.CounterVec // reason
	updates      *prometheus.CounterVec // table, reason
	saves        prometheus.Counter
	saveFailures prometheus.Counter
	// publishSeconds counts a transaction once all its records, and all transactions before it, are acknowledged.
	publishSeconds prometheus.Histogram
	lastCommit     atomic.Int64 // µs of the newest transaction read
}

func newMetrics(r *Relay, reg prometheus.Registerer) *metrics {
	counters := func(name, help string, labels ...string) *prometheus.CounterVec {
		c := prometheus.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, labels)
		reg.MustRegister(c)
		return c
	}
	counter := func(name, help string) prometheus.Counter { return counters(name, help).WithLabelValues() }
	m := &metrics{
		tables:       labels.Bounded{Limit: 1000},
		reasons:      labels.Bounded{Limit: 50},
		rows:         counters("outbox_relay_rows_total", "Outbox rows read from the binlog or by polling.", "table"),
		snapshotRows: counters("outbox_relay_snapshot_rows_total", "Existing rows read by a snapshot.", "table"),
		unmatched:    counters("outbox_relay_unmatched_rows_total", "Rows that match no rule of their table.", "table"),
		poison:       counters("outbox_relay_poison_total", "Records that can never be published.", "reason"),
		deadLetters:  counters("outbox_relay_dead_letters_total", "Records sent to a dead-letter topic.", "reason"),
		skips:        counters("outbox_relay_skips_total", "Halts ended with the skip command.", "reason"),
		saves:        counter("outbox_relay_checkpoint_saves_total", "Checkpoints stored durably."),
		saveFailures: counter("outbox_relay_checkpoint_failures_total", "Failed checkpoint saves."),
		aloneRows: counters("outbox_relay_committed_alone_rows_total",
			"Outbox rows whose transaction changed no table except outbox tables. Only rows from the binlog count.", "table"),
		updates: counters("outbox_relay_unpublished_updates_total",
			"Updates of outbox rows that look like events, and are not published.", "table", "reason"),
		overlap: counter("outbox_relay_snapshot_overlap_rows_total",
			"Upper bound on the binlog rows that a snapshot also published."),
		publishSeconds: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name:    "outbox_relay_publish_seconds",
			Help:    "Time from a transaction's commit until it and all earlier ones are acknowledged.",
			Buckets: []float64{.001, .002, .005, .01, .02, .05, .1, .2, .5, 1, 2, 5, 10, 30, 60, 300, 1800},
		}),
	}
	lastCommit := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "outbox_relay_last_commit_timestamp_seconds", Help: "Commit time of the newest transaction read.",
	}, func() float64 { return float64(m.lastCommit.Load()) / 1e6 })
	reg.MustRegister(m.publishSeconds, lastCommit, &haltedCollector{&r.halts}, &lossCollector{&r.history.losses})
	return m
}

// haltedCollector exports outbox_relay_halted only while the relay is halted.
type haltedCollector struct{ halts *haltState }

var haltedDesc = prometheus.NewDesc("outbox_relay_halted", "1 while the relay is halted.", []string{"reason"}, nil)

func (c *haltedCollector) Describe(ch chan<- *prometheus.Desc) { ch <- haltedDesc }

func (c *haltedCollector) Collect(ch chan<- prometheus.Metric) {
	if h, _ := c.halts.get(); h != nil {
		ch <- prometheus.MustNewConstMetric(haltedDesc, prometheus.GaugeValue, 1, h.Reason())
	}
}

// Registrations is a Registerer that remembers its collectors, so that they can be unregistered together. The next
// session or relay can then register the same names. It is safe for concurrent use.
type Registrations struct {
	prometheus.Registerer
	mu  sync.Mutex // guards all
	all []prometheus.Collector
}

// Register registers c.
func (s *Registrations) Register(c prometheus.Collector) error {
	if !reflect.ValueOf(c).Comparable() { // an outer Registrations could not recognize it, and would keep it for good
		c = &struct{ prometheus.Collector }{c}
	}
	err := s.Registerer.Register(c)
	if err == nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.all = append(s.all, c)
	}
	return err
}

// MustRegister is like Register, but panics on an error.
func (s *Registrations) MustRegister(cs ...prometheus.Collector) {
	for _, c := range cs {
		if err := s.Register(c); err != nil {
			panic(err)
		}
	}
}

// Unregister unregisters c and forgets it, so that a replaced relay or session can be freed.
func (s *Registrations) Unregister(c prometheus.Collector) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if reflect.ValueOf(c).Comparable() {
		s.all = slices.DeleteFunc(s.all, func(other prometheus.Collector) bool { return other == c })
	}
	return s.Registerer.Unregister(c)
}

// UnregisterAll unregisters every collector that was registered through s.
func (s *Registrations) UnregisterAll() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range s.all {
		s.Registerer.Unregister(c)
	}
	s.all = nil
}
