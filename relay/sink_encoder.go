package relay

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/internal/kafka/stall"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/support/quote"
	"outbox-relay/router"
)

// Encoder changes the value of a routed record before it is published. One goroutine at a time uses it.
type Encoder interface {
	// Encode replaces rec.Value with bytes that stay valid until the next call. It may block for the network until ctx
	// ends. After an error rec is unchanged: a *router.Poison means that the value does not fit, and any other error
	// is retryable.
	Encode(ctx context.Context, rec *router.Record) error
}

const maxEncodeRetry = 5 * time.Second

// retryingEncoder stalls while its Encoder fails. The pump calls encode without the committer's lock, so that the
// records before a stall are still committed.
type retryingEncoder struct {
	encoder Encoder
	flush   func() // of the sink
	log     *slog.Logger
	holding *holdingSink // if not nil, a record waits there for its schema, and the others flow
	stall   atomic.Pointer[schemaWait]
}

// schemaWait is a record that keeps the pump waiting for its schema.
type schemaWait struct {
	topic string
	row   stall.Row
	rule  int32
	since time.Time
	err   error
}

// awaitSchema adds a topic that waits for its schema.
func (s *SinkStats) awaitSchema(topic string, since time.Time, err error) {
	p := problem.From(problem.TopicStalled, err).
		After(fmt.Sprintf("stalled since %s: topic %s is waiting for its schema: ", clock(since), topic))
	p.Reason, p.Topic, p.Since = "schema", topic, since.UTC()
	s.stall(p)
	s.LastError, s.LastErr = quote.Terminal(p.Line()), nil
}

// waiting returns nil unless the pump waits for a schema, or has ended while it did. s may be nil.
func (s *retryingEncoder) waiting() *schemaWait {
	if s == nil {
		return nil
	}
	return s.stall.Load()
}

// register adds the metric. s must not change afterwards.
func (s *retryingEncoder) register(reg prometheus.Registerer) {
	reg.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "outbox_relay_schema_registry_stalled", Help: "1 while publishing waits for a schema from the registry.",
	}, func() float64 {
		if s.stall.Load() == nil && !s.holding.awaitsAnySchema() {
			return 0
		}
		return 1
	}))
}

// encode retries until the record is encoded. It returns a *router.Poison or ctx's error otherwise. With
// a holding, it leaves the record as it is instead of retrying.
func (s *retryingEncoder) encode(ctx context.Context, rec *router.Record) error {
	mayHold := s.holding != nil && rec.Subject != ""
	if mayHold && s.holding.awaitsSchema(rec.Topic) {
		return nil
	}
	err := s.encoder.Encode(ctx, rec)
	if !retryEncoding(err) {
		return err
	}
	if mayHold {
		s.holding.awaitSchema(rec, err)
		return ctx.Err()
	}
	s.flush()
	s.log.Warn("cannot get the schema of a record; retrying", "topic", rec.Topic, "err", err)
	since := time.Now()
	for failures := 1; retryEncoding(err); failures++ {
		s.stall.Store(&schemaWait{rec.Topic, stall.RowOf(rec), rec.Rule, since, err})
		if err := backoff.Sleep(ctx, backoff.Delay(failures, minRetry, maxEncodeRetry)); err != nil {
			return err
		}
		err = s.encoder.Encode(ctx, rec)
	}
	s.stall.Store(nil)
	s.log.Info("the schema is available; publishing continues", "topic", rec.Topic)
	return err
}

func retryEncoding(err error) bool {
	_, poison := errors.AsType[*router.Poison](err)
	return err != nil && !poison
}

// amend adds the stall to stats. Safe for concurrent use.
func (s *retryingEncoder) amend(stats *SinkStats) {
	if w := s.stall.Load(); w != nil {
		stats.awaitSchema(w.topic, w.since, w.err)
	}
}
