package publisher

import (
	"context"
	"errors"
	"fmt"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/checkpoint/kafkastore"
	"outbox-relay/internal/kafka/conn"
	"outbox-relay/internal/kafka/txn"
	"outbox-relay/internal/sink"
	"outbox-relay/router"
)

// Transactional implements [sink.Transactional]: each Kafka transaction holds records and the checkpoint after them.
type Transactional struct {
	*Sink

	name  string // the relay's name, from which the key of the checkpoint's record is made
	topic string // the checkpoint topic
}

var _ sink.Transactional = (*Transactional)(nil)

// NewTransactional is like [NewSink]. o.Coordinator must come from the session's [kafkastore.Store], and name and topic
// are that store's relay name and checkpoint topic.
func NewTransactional(o Options, hooks sink.Hooks, name, topic string) (*Transactional, error) {
	if o.Coordinator == nil || name == "" || topic == "" {
		return nil, errors.New("kafkasink: transactions need a Coordinator, a relay name and a checkpoint topic")
	}
	s, err := newSink(o, hooks)
	if err != nil {
		return nil, err
	}
	return &Transactional{Sink: s, name: name, topic: topic}, nil
}

// Due implements [sink.Transactional].
func (t *Transactional) Due() <-chan struct{} { return t.publisher.Due() }

// Cut implements [sink.Transactional].
func (t *Transactional) Cut(c *checkpoint.Checkpoint) error {
	value, err := checkpoint.Marshal(c)
	if err != nil {
		return err
	}

	// This is the record that the store itself would write, so the store's Load finds it.
	return t.publisher.Cut(&router.Record{
		Topic: t.topic, Partition: 0, Key: kafkastore.Key(t.name), Value: value, TimestampMillis: time.Now().UnixMilli(),
	})
}

// Commit implements [sink.Transactional].
func (t *Transactional) Commit(ctx context.Context) error { return sinkError(t.publisher.Commit(ctx)) }

// sinkError translates the errors after which the session starts again from its checkpoint. Others are unchanged.
func sinkError(err error) error {
	switch {
	case errors.Is(err, txn.ErrForgotten):
		// ErrForgotten is a kind of ErrFenced, so this case must come first. An expired id is no sign of a takeover. The
		// next session takes the id again, and then learns of any takeover from the stored checkpoint.
		return fmt.Errorf("%w: %w", sink.ErrAborted, err)
	case errors.Is(err, txn.ErrFenced):
		return fmt.Errorf("%w: %w", sink.ErrFenced, err)
	case errors.As(err, new(*conn.OtherClusterError)), errors.Is(err, txn.ErrAborted):
		return fmt.Errorf("%w: %w", sink.ErrAborted, err)
	}
	return err
}
