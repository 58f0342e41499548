package publisher

import (
	"fmt"
	"sync"

	"github.com/prometheus/client_golang/prometheus"
)

// otherTopics is the label for topics beyond Options.TopicsLimit.
const otherTopics = "other"

// metrics are the publisher's metrics. Labels are bounded: class by classNames, topic by Options.TopicsLimit.
type metrics struct {
	registerer prometheus.Registerer
	all        []prometheus.Collector

	records    *prometheus.CounterVec
	bytes      *prometheus.CounterVec
	errors     [len(classNames)]prometheus.Counter
	attempts   prometheus.Counter
	duplicates prometheus.Counter
	epochs     prometheus.Counter

	// mu guards the fields below it.
	mu     sync.Mutex
	topics int // how many topics have a label of their own
	limit  int
	other  *topicMetrics
}

// topicMetrics are the counters of one topic.
type topicMetrics struct {
	records prometheus.Counter
	bytes   prometheus.Counter
}

// buffered is a metric vector that gains labels under the publisher's lock. A vector holds its own lock while it sends
// metrics to the registry, and the registry may be waiting for a gauge that needs the publisher's lock. So this reads
// the vector first and sends afterwards.
type buffered struct{ prometheus.Collector }

// Collect implements prometheus.Collector.
func (b buffered) Collect(out chan<- prometheus.Metric) {
	in := make(chan prometheus.Metric, 64)
	go func() {
		defer close(in)
		b.Collector.Collect(in)
	}()
	var all []prometheus.Metric
	for m := range in {
		all = append(all, m)
	}
	for _, m := range all {
		out <- m
	}
}

func newMetrics(p *Publisher) (*metrics, error) {
	counter := func(name, help string) prometheus.CounterOpts {
		return prometheus.CounterOpts{Name: "outbox_relay_" + name, Help: help}
	}
	gauge := func(name, help string, f func() float64) prometheus.Collector {
		return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "outbox_relay_" + name, Help: help}, f)
	}
	m := &metrics{registerer: p.opts.Registerer, limit: p.opts.TopicsLimit}
	m.records = prometheus.NewCounterVec(counter("published_total",
		"Records acknowledged by all in-sync replicas; under exactly-once, records committed."), []string{"topic"})
	m.bytes = prometheus.NewCounterVec(counter("published_bytes_total",
		"Bytes of acknowledged batches before compression."), []string{"topic"})
	errs := prometheus.NewCounterVec(counter("publish_errors_total",
		"Failed attempts to publish, by class of the error."), []string{"class"})
	for c, name := range classNames {
		if class(c) != classOK {
			m.errors[c] = errs.WithLabelValues(name)
		}
	}
	m.attempts = prometheus.NewCounter(counter("publish_attempts_total", "Records sent to a broker, including retries."))
	m.duplicates = prometheus.NewCounter(counter("possible_duplicates_total",
		"Records sent again under a new producer epoch although an earlier attempt may be in the log."))
	m.epochs = prometheus.NewCounter(counter("producer_epochs_total",
		"Producer epoch bumps after a broker rejected a partition's sequence numbers."))
	m.all = []prometheus.Collector{
		buffered{m.records}, buffered{m.bytes}, errs, m.attempts, m.duplicates, m.epochs,
		gauge("in_flight_records", "Records accepted and not acknowledged.", func() float64 {
			p.mu.Lock()
			defer p.mu.Unlock()
			return float64(p.outstanding + p.txn.uncommittedLocked())
		}),
		gauge("in_flight_bytes", "Memory of records accepted and not acknowledged, in bytes.", func() float64 {
			p.mu.Lock()
			defer p.mu.Unlock()
			return float64(p.chunks.used + p.chunks.uncounted)
		}),
		gauge("record_age_ratio", "Highest age of a waiting or recently published record whose timestamp you chose, "+
			"as a fraction of its topic's retention or timestamp limit. At 1, Kafka deletes or rejects it.",
			func() float64 { return p.state().AgeRatio }),
		gauge("stalled_topics", "Topics with records that cannot be published at present.", func() float64 {
			return float64(len(p.state().Stalls))
		}),
	}
	if m.registerer == nil {
		return m, nil
	}
	for i, c := range m.all {
		if err := m.registerer.Register(c); err != nil {
			m.all = m.all[:i]
			m.unregister()
			return nil, fmt.Errorf("kafka: registering metrics: %w", err)
		}
	}
	return m, nil
}

// unregister removes the metrics, so that another Publisher can register its own.
func (m *metrics) unregister() {
	if m.registerer == nil {
		return
	}
	for _, c := range m.all {
		m.registerer.Unregister(c)
	}
}

// topic returns a topic's counters.
func (m *metrics) topic(name string) topicMetrics {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.topics >= m.limit {
		if m.other == nil {
			m.other = &topicMetrics{m.records.WithLabelValues(otherTopics), m.bytes.WithLabelValues(otherTopics)}
		}
		return *m.other
	}
	m.topics++
	return topicMetrics{m.records.WithLabelValues(name), m.bytes.WithLabelValues(name)}
}
