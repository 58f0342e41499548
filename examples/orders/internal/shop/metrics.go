package shop

import (
	"context"
	"database/sql"
	_ "embed" // for alerts.yaml
	"math"
	"net/http"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"golang.org/x/sync/singleflight"

	"outbox-relay/kit/inbox"
	"outbox-relay/kit/saga"
)

// Alerts is the Prometheus rule file for these metrics.
//
//go:embed alerts.yaml
var Alerts []byte

type metrics struct {
	registry                *prometheus.Registry
	deadlocks, lockTimeouts prometheus.Counter
	messages                *prometheus.CounterVec
}

func newMetrics() *metrics {
	m := &metrics{registry: prometheus.NewRegistry()}
	m.deadlocks = m.counter("orders_deadlocks_total", "Transactions rolled back by a deadlock.")
	m.lockTimeouts = m.counter("orders_lock_timeouts_total", "Transactions rolled back by a lock wait timeout.")
	m.messages = promauto.With(m.registry).NewCounterVec(
		prometheus.CounterOpts{Name: "orders_messages_total", Help: "Deliveries by outcome."}, []string{"outcome"})
	return m
}

func (m *metrics) handler() http.Handler {
	return promhttp.HandlerFor(m.registry, promhttp.HandlerOpts{})
}

func (m *metrics) counter(name, help string) prometheus.Counter {
	return promauto.With(m.registry).NewCounter(prometheus.CounterOpts{Name: name, Help: help})
}

// gauge calls read at each scrape. A failed read is NaN, because 0 would look healthy.
func (m *metrics) gauge(name, help string, labels prometheus.Labels, read func(context.Context) (float64, error)) {
	opts := prometheus.GaugeOpts{Name: name, Help: help, ConstLabels: labels}
	promauto.With(m.registry).NewGaugeFunc(opts, func() float64 {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		value, err := read(ctx)
		if err != nil {
			return math.NaN()
		}
		return value
	})
}

// interruptible stops waiting for read when the context ends. Later callers share a read that is still running.
func interruptible(read func() (int64, error)) func(context.Context) (float64, error) {
	var calls singleflight.Group
	return func(ctx context.Context) (float64, error) {
		select {
		case result := <-calls.DoChan("", func() (any, error) { return read() }):
			value, _ := result.Val.(int64)
			return float64(value), result.Err
		case <-ctx.Done():
			return 0, ctx.Err()
		}
	}
}

func (m *metrics) countConflict(code uint16) {
	const deadlock = 1213
	if code == deadlock {
		m.deadlocks.Inc()
	} else {
		m.lockTimeouts.Inc()
	}
}

func (m *metrics) watchConsumer(consumer *inbox.Consumer) {
	for _, outcome := range []inbox.Outcome{
		inbox.Applied, inbox.Duplicate, inbox.Failed, inbox.DeadLettered, inbox.Parked, inbox.Stale,
	} {
		m.messages.WithLabelValues(string(outcome))
	}
	m.gauge("orders_consumer_lag_records", "Records after the committed offsets.", nil, interruptible(consumer.Lag))
	m.gauge("orders_dead_letter_age_seconds", "Age of the oldest dead letter, or 0.", nil,
		func(ctx context.Context) (float64, error) {
			_, age, err := consumer.DeadLetters(ctx)
			return age.Seconds(), err
		})
}

func (m *metrics) watchQueue(db *sql.DB) {
	m.gauge("orders_failed_commands", "Queued commands that have used up their attempts.", nil,
		func(ctx context.Context) (count float64, err error) {
			err = db.QueryRowContext(ctx, "SELECT COUNT(*) FROM order_queue WHERE status = 'FAILED'").Scan(&count)
			return count, err
		})
}

func (m *metrics) watchSagas(db *sql.DB, sagas map[string]*saga.Orchestrator) {
	m.gauge("orders_orphaned_sagas", "Unfinished sagas, of any name, that no orchestrator drives.", nil,
		func(ctx context.Context) (float64, error) {
			orphans, err := saga.Orphans(ctx, db, time.Minute)
			var total int64
			for _, count := range orphans {
				total += count
			}
			return float64(total), err
		})
	m.gauge("orders_oldest_saga_age_seconds", "Age of the oldest saga that has not ended, or 0.", nil,
		func(ctx context.Context) (float64, error) {
			var oldest time.Duration
			for _, orchestrator := range sagas {
				age, err := orchestrator.Oldest(ctx)
				if err != nil {
					return 0, err
				}
				oldest = max(oldest, age)
			}
			return oldest.Seconds(), nil
		})
	for _, state := range []saga.State{
		saga.Running, saga.Completed, saga.Failed, saga.Compensating, saga.Compensated, saga.CompensationFailed,
	} {
		m.gauge("orders_sagas", "Sagas by state.", prometheus.Labels{"state": string(state)},
			func(ctx context.Context) (float64, error) {
				var total int64
				for _, orchestrator := range sagas {
					counts, err := orchestrator.Counts(ctx)
					if err != nil {
						return 0, err
					}
					total += counts[state]
				}
				return float64(total), nil
			})
	}
}

type providerMetrics struct {
	latency          prometheus.Histogram
	errors, timeouts prometheus.Counter
	rejections       *prometheus.CounterVec
}

func (m *metrics) watchProvider(breakerClosed func() bool) providerMetrics {
	m.gauge("orders_provider_breaker_open", "1 while the circuit breaker is open or half open.", nil,
		func(context.Context) (float64, error) {
			if breakerClosed() {
				return 0, nil
			}
			return 1, nil
		})
	return providerMetrics{
		latency: promauto.With(m.registry).NewHistogram(
			prometheus.HistogramOpts{Name: "orders_provider_call_seconds", Help: "Duration of calls to the provider."}),
		errors:   m.counter("orders_provider_errors_total", "Failed calls to the provider, including timeouts."),
		timeouts: m.counter("orders_provider_timeouts_total", "Calls to the provider that timed out."),
		rejections: promauto.With(m.registry).NewCounterVec(prometheus.CounterOpts{
			Name: "orders_provider_rejections_total", Help: "Calls that the bulkhead or the rate limit did not let out.",
		}, []string{"by"}),
	}
}
