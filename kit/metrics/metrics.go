// Package metrics exports the state of consumers and sagas to Prometheus. It reads MySQL and Kafka in the background,
// so a scrape waits for neither. No other package of the kit imports the Prometheus client.
//
//	kit_messages_total{consumer,outcome}   Deliveries in this process, by inbox.Outcome
//	kit_consumer_lag_records{consumer}     Records after the committed offsets
//	kit_dead_letters{consumer}             Dead letters that await Redrive or Discard
//	kit_dead_letter_age_seconds{consumer}  Age of the oldest, or 0
//	kit_sagas{saga,state}                  Sagas that have not ended
//	kit_oldest_saga_age_seconds{saga}      Age of the oldest, or 0
//	kit_orphaned_sagas                     Unfinished sagas, of any name, that no orchestrator drives
//	kit_unknown_gauges                     Gauges above that are NaN
//
// A gauge is NaN before its first read, and while its read fails or takes over 10 s. Every instance of a service
// reports the same gauges, so combine them with max. A flood in a dead-letter topic is counted for only 5 s.
package metrics

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/kit/inbox"
	"outbox-relay/kit/internal/delay"
	"outbox-relay/kit/saga"
)

// Config says what to export. Every field is optional.
type Config struct {
	Consumers     []*inbox.Consumer
	Orchestrators []*saga.Orchestrator
	// SagaDB, if set, is the database whose saga.Orphans are counted, with a grace of a minute.
	SagaDB *sql.DB
	// Namespace begins each metric's name. The default is "kit".
	Namespace string
	// Interval is the pause between reads. The default is 15 s.
	Interval time.Duration
	// Logger defaults to slog.Default().
	Logger *slog.Logger
}

// Collector is a prometheus.Collector. Register it, and call Run.
type Collector struct {
	config            Config
	messages, unknown *prometheus.Desc
	readings          []*reading
}

// New validates the configuration. It connects to nothing.
func New(config Config) (*Collector, error) {
	config.Namespace = cmp.Or(config.Namespace, "kit")
	config.Interval = cmp.Or(config.Interval, 15*time.Second)
	config.Logger = cmp.Or(config.Logger, slog.Default())
	config.Consumers = slices.Clone(config.Consumers)
	err := errors.Join(delay.Check("Interval", config.Interval),
		checkNames("Consumers", config.Consumers), checkNames("Orchestrators", config.Orchestrators))
	if err != nil {
		return nil, fmt.Errorf("metrics: %w", err)
	}

	c := &Collector{config: config}
	c.messages = c.describe("messages_total", "Deliveries by outcome.", nil, "consumer", "outcome")
	c.unknown = c.describe("unknown_gauges", "Gauges that are NaN, because MySQL or Kafka could not be read.", nil)
	for _, consumer := range config.Consumers {
		c.watchConsumer(consumer)
	}
	for _, orchestrator := range config.Orchestrators {
		c.watchSagas(orchestrator)
	}
	if config.SagaDB != nil {
		c.watchOrphans()
	}
	return c, nil
}

type named interface {
	comparable
	Name() string
}

// checkNames refuses equal series, which would fail every scrape.
func checkNames[T named](field string, list []T) error {
	var none T
	for i, item := range list {
		if item == none {
			return fmt.Errorf("%s[%d] is nil", field, i)
		}
		if slices.ContainsFunc(list[:i], func(other T) bool { return other.Name() == item.Name() }) {
			return fmt.Errorf("%s has the name %q twice", field, item.Name())
		}
	}
	return nil
}

// Run refreshes the gauges and logs failed reads. It returns nil when ctx ends.
func (c *Collector) Run(ctx context.Context) error {
	var running sync.WaitGroup
	for _, r := range c.readings {
		running.Go(func() { r.run(ctx, c.config.Interval) })
	}
	<-ctx.Done()
	running.Wait()
	return nil
}

// Describe implements prometheus.Collector.
func (c *Collector) Describe(out chan<- *prometheus.Desc) { prometheus.DescribeByCollect(c, out) }

// Collect implements prometheus.Collector. It reads only memory.
func (c *Collector) Collect(out chan<- prometheus.Metric) {
	for _, consumer := range c.config.Consumers {
		for outcome, n := range consumer.Outcomes() {
			out <- prometheus.MustNewConstMetric(
				c.messages, prometheus.CounterValue, float64(n), consumer.Name(), string(outcome))
		}
	}

	var unknown float64
	for _, r := range c.readings {
		for i, value := range r.values() {
			out <- prometheus.MustNewConstMetric(r.gauges[i], prometheus.GaugeValue, value)
			if math.IsNaN(value) {
				unknown++
			}
		}
	}
	out <- prometheus.MustNewConstMetric(c.unknown, prometheus.GaugeValue, unknown)
}
