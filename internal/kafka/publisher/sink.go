package publisher

import (
	"context"
	"errors"
	"time"

	"outbox-relay/internal/kafka/admin"
	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/poison"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/sink"
	"outbox-relay/router"
)

// Sink implements [sink.Sink] with a [Publisher]. It serves one session: Run may be called once.
type Sink struct {
	publisher *Publisher
	options   Options
}

var _ sink.Sink = (*Sink)(nil)

// NewSink validates the options and starts nothing. The hooks replace the options Acked, Judge, Poisoned, Allowed and Lost.
// Judge and Allowed may be nil.
func NewSink(o Options, hooks sink.Hooks) (*Sink, error) {
	if o.Coordinator != nil {
		return nil, errors.New("kafkasink: options with a Coordinator need NewTransactional")
	}
	return newSink(o, hooks)
}

func newSink(o Options, hooks sink.Hooks) (*Sink, error) {
	s := new(Sink) // the hooks below need s, which is complete by the time they are called
	o.Acked = hooks.Acked
	o.Allowed = hooks.Allowed
	o.Poisoned = nil
	o.Judge = nil
	o.Lost = hooks.Lost
	if hooks.Poisoned != nil {
		o.Poisoned = func(e *PoisonError) { hooks.Poisoned(s.relayPoison(e)) }
	}
	if hooks.Judge != nil {
		o.Judge = func(e *PoisonError, rec *router.Record) Judgement {
			instead, drop := hooks.Judge(s.relayPoison(e), rec)
			return Judgement{Instead: instead, Drop: drop}
		}
	}

	p, err := New(o)
	if err != nil {
		return nil, err
	}
	s.publisher, s.options = p, o
	return s, nil
}

// Run implements [sink.Sink].
func (s *Sink) Run(ctx context.Context) error { return sinkError(s.publisher.Run(ctx)) }

// Publish implements [sink.Sink].
func (s *Sink) Publish(ctx context.Context, rec *router.Record, seq uint64) error {
	if err := s.publisher.Publish(ctx, rec, seq); err != nil {
		return s.recordError(err)
	}
	return nil
}

// Refuse implements [sink.Sink].
func (s *Sink) Refuse(ctx context.Context, rec *router.Record, seq uint64, p *poison.Poison) error {
	return s.recordError(s.publisher.Refuse(ctx, rec, seq, p.Reason, p))
}

// Flush implements [sink.Sink].
func (s *Sink) Flush() { s.publisher.Flush() }

// Drain implements [sink.Sink].
func (s *Sink) Drain(ctx context.Context) error { return sinkError(s.publisher.Drain(ctx)) }

// Stats implements [sink.Sink].
func (s *Sink) Stats() sink.Stats {
	in := s.publisher.Stats()
	out := sink.Stats{
		Records: in.InFlightRecords, Bytes: in.InFlightBytes, OldestAge: in.OldestAge, ParkedKeys: in.ParkedKeys,
		Connected:   append([]string{}, in.Connected...), // nil would mean a sink without brokers
		Unreachable: in.NoProducerID, LastAnswer: in.LastAnswer, Warnings: in.Warnings, Throttled: in.Throttled,
	}

	if in.LastError != nil && !recovered(&in, time.Now()) {
		out.LastError = in.LastError
		out.Silent = len(in.Connected) == 0 && in.LastErrorAt.After(in.LastAnswer) &&
			errors.As(in.LastError, new(*conn.Error))
	}

	for _, stall := range in.Stalled {
		out.Stalled = append(out.Stalled, s.stallProblem(stall, in.Brokers))
	}
	return out
}

// recovered reports whether the last error is over: a broker has responded since, every record that was waiting at the
// time is acknowledged, and nothing holds back newer records.
func recovered(s *Stats, now time.Time) bool {
	hindered := len(s.Stalled) > 0 || s.Throttled || s.NoProducerID != nil
	return !hindered && s.LastAnswer.After(s.LastErrorAt) && s.OldestAge < now.Sub(s.LastErrorAt)
}

// recordError translates an error of Publish or Refuse. The error of a closed publisher may wrap a PoisonError, for
// example if Kafka rejected a checkpoint. That error is not about the current record, which must not be treated as
// poison because of it.
func (s *Sink) recordError(err error) error {
	if bad, ok := errors.AsType[*PoisonError](err); ok && !errors.Is(err, ErrClosed) {
		return s.relayPoison(bad)
	}
	return sinkError(err)
}

// relayPoison translates the publisher's rejection of a record. A record that came through Refuse gets its original
// Poison back, unless the limit on parked keys is what stopped the record.
func (s *Sink) relayPoison(e *PoisonError) *poison.Poison {
	tooManyParked := errors.Is(e, ErrParkedKeys)
	if own, ok := errors.AsType[*poison.Poison](e.Err); ok && !tooManyParked {
		return own
	}

	p := &poison.Poison{Reason: e.Reason, Table: e.Table, ID: e.ID, Position: e.Position, Topic: e.Topic, Err: e}
	if tooManyParked {
		p.Steps = problem.Steps{problem.Run(problem.Publish, "increase limits.parked_keys, or run",
			"outbox-relay dead-letter redrive"),
			problem.Restart}
	} else if tooLarge, ok := errors.AsType[admin.TopicLimitError](e); ok {
		steps := problem.Steps{problem.Run(problem.Fix, "raise max.message.bytes of topic "+e.Topic+" with",
			s.commands().AllowSize(e.Topic, e.Size)), problem.Reload}
		if tooLarge.FitsWithGzip {
			steps = append(problem.Steps{admin.UseGzip}, steps.After("or ")...)
		}
		p.Steps = steps
	}
	return p
}

// commands returns the builder of the Kafka commands that are printed for an administrator. It may read the client's
// certificate.
func (s *Sink) commands() admin.Commands {
	o := &s.options
	return (&conn.Options{TLS: o.TLS, SASL: o.SASL, Relay: o.Relay}).Commands(o.Brokers)
}
