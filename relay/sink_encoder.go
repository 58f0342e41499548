package relay

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/internal/sink"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/relay/hold"
	"outbox-relay/router"
)

const maxEncodeRetry = 5 * time.Second

// retryingEncoder retries an Encoder that fails, for example while the Schema Registry is down. The pump calls encode
// without the committer's lock, so that the records before such a stall are still committed.
type retryingEncoder struct {
	encoder sink.Encoder
	flush   func() // of the sink
	log     *slog.Logger
	holding *hold.Sink // if not nil, a record waits there for its schema, and other topics continue
	wait    atomic.Pointer[schemaWait]
}

// schemaWait is a record that keeps the pump waiting for its schema.
type schemaWait struct {
	topic string
	row   sink.Row
	rule  int32
	since time.Time
	err   error
}

// waiting returns nil unless the pump waits for a schema, or has ended while it did. e may be nil.
func (e *retryingEncoder) waiting() *schemaWait {
	if e == nil {
		return nil
	}
	return e.wait.Load()
}

// register adds the metric. A scrape reads e.holding without a lock, so that field must already be set.
func (e *retryingEncoder) register(reg prometheus.Registerer) {
	reg.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "outbox_relay_schema_registry_stalled", Help: "1 while publishing waits for a schema from the registry.",
	}, func() float64 {
		if e.wait.Load() != nil || e.holding != nil && e.holding.AwaitsAnySchema() {
			return 1
		}
		return 0
	}))
}

// encode retries until the record is encoded, and otherwise returns a *router.Poison or ctx's error. If e.holding is
// set, encode does not retry. It leaves rec.Subject set, which makes the hold.Sink hold the record.
func (e *retryingEncoder) encode(ctx context.Context, rec *router.Record) error {
	mayHold := e.holding != nil && rec.Subject != ""
	// The topic's records are already waiting for a schema, so this record joins them without another request.
	if mayHold && e.holding.AwaitsSchema(rec.Topic) {
		return nil
	}

	err := e.encoder.Encode(ctx, rec)
	if !sink.IsTransientEncodeError(err) {
		return err
	}
	if mayHold {
		e.holding.AwaitSchema(rec, err)
		return ctx.Err()
	}

	// The record cannot be held, so the pump waits here, and all topics wait with it.
	e.flush()
	e.log.Warn("cannot get the schema of a record; retrying", "topic", rec.Topic, "err", err)
	since := time.Now()
	for failures := 1; sink.IsTransientEncodeError(err); failures++ {
		e.wait.Store(&schemaWait{rec.Topic, sink.RowOf(rec), rec.Rule, since, err})
		if err := backoff.Sleep(ctx, backoff.Delay(failures, minRetry, maxEncodeRetry)); err != nil {
			return err
		}
		err = e.encoder.Encode(ctx, rec)
	}

	e.wait.Store(nil)
	e.log.Info("the schema is available; publishing continues", "topic", rec.Topic)
	return err
}

// addWaitToStats reports in stats that the pump is waiting for a schema, if it is. It is safe for concurrent use.
func (e *retryingEncoder) addWaitToStats(stats *sink.Stats) {
	if w := e.wait.Load(); w != nil {
		stats.AddSchemaWait(w.topic, w.since, w.err)
	}
}
