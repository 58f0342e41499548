// Package redrive connects the dead letters of one relay to Kafka and to their tables: it lists them, publishes them
// and marks their rows. Package deadletter decides on their states.
package redrive

import (
	"context"
	"time"

	"outbox-relay/internal/deadletter"
	"outbox-relay/relay"
	"outbox-relay/relay/kafka"
)

// stopTimeout bounds the wait for acknowledgements after an error or a signal.
const stopTimeout = 4 * time.Second

// Options say whose dead letters to open.
type Options struct {
	deadletter.Options

	Kafka kafka.Options
	// Encoder frames the values that did not fit their schema when they were first published. It may be nil.
	Encoder relay.Encoder
}

// Queue is a [deadletter.Queue] with its connections.
type Queue struct {
	*deadletter.Queue

	SinkWarnings []string // of the last Publish

	options    Options
	topic      *kafka.Letters
	disconnect func()
}

// Open connects and reads the stored state. Connections outlive ctx by a few seconds, so that progress can be saved.
func Open(ctx context.Context, o Options) (*Queue, error) {
	connected, cancel := context.WithCancel(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() { time.AfterFunc(2*stopTimeout, cancel) })
	q := &Queue{options: o, disconnect: func() { stop(); cancel() }}

	var err error
	if q.topic, err = kafka.OpenLetters(connected, o.Kafka, o.Topic, deadletter.Group(o.Relay)); err != nil {
		q.disconnect()
		return nil, err
	}
	if q.Queue, err = deadletter.Open(ctx, o.Options, q.topic); err != nil {
		q.Close()
		return nil, err
	}
	return q, nil
}

// Close closes the connections.
func (q *Queue) Close() {
	_ = q.topic.Close() // every write was confirmed when it was made
	q.disconnect()
}

// ReadProgress returns the stored state without reading the topic.
func ReadProgress(ctx context.Context, o Options) (*deadletter.Progress, error) {
	ctx, disconnect := context.WithCancel(ctx)
	defer disconnect()
	topic, err := kafka.OpenLetters(ctx, o.Kafka, o.Topic, deadletter.Group(o.Relay))
	if err != nil {
		return nil, err
	}
	defer topic.Close()

	offsets, err := topic.Places(ctx)
	if err != nil {
		return nil, err
	}
	return deadletter.NewProgress(o.Options, offsets)
}
