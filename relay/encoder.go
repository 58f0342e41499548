package relay

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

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
	stall   atomic.Pointer[string]
}

func newRetryingEncoder(e Encoder, flush func(), log *slog.Logger, reg prometheus.Registerer) *retryingEncoder {
	s := &retryingEncoder{encoder: e, flush: flush, log: log}
	reg.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "outbox_relay_schema_registry_stalled", Help: "1 while publishing waits for a schema from the registry.",
	}, func() float64 {
		if s.stall.Load() == nil {
			return 0
		}
		return 1
	}))
	return s
}

// encode retries until the record is encoded. It returns a *router.Poison or ctx's error otherwise.
func (s *retryingEncoder) encode(ctx context.Context, rec *router.Record) error {
	err := s.encoder.Encode(ctx, rec)
	if !retryEncoding(err) {
		return err
	}
	defer s.stall.Store(nil)
	s.flush()
	s.log.Warn("cannot get the schema of a record; retrying", "topic", rec.Topic, "err", err)
	since := time.Now().UTC().Format(time.RFC3339)
	for failures := 1; retryEncoding(err); failures++ {
		message := quote.Terminal(fmt.Sprintf("since %s: topic %s is waiting for its schema: %v", since, rec.Topic, err))
		s.stall.Store(&message)
		if err := backoff.Sleep(ctx, backoff.Delay(failures, minRetry, maxEncodeRetry)); err != nil {
			return err
		}
		err = s.encoder.Encode(ctx, rec)
	}
	s.log.Info("the schema is available; publishing continues", "topic", rec.Topic)
	return err
}

func retryEncoding(err error) bool {
	_, poison := errors.AsType[*router.Poison](err)
	return err != nil && !poison
}

// amend adds the stall to stats. Safe for concurrent use.
func (s *retryingEncoder) amend(stats *SinkStats) {
	if message := s.stall.Load(); message != nil {
		stats.Stalled, stats.LastError = append(stats.Stalled, *message), *message
	}
}
