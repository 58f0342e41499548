// Package redrive connects the dead letters of one relay to Kafka and MySQL, for the dead-letter commands and fix.
// Package deadletter decides on the states of dead letters and on the order in which they are published, but does no
// I/O. This package opens the dead-letter topic and the consumer group that stores those states (this file), publishes
// the records (publish.go, sender.go), and then marks or deletes their outbox rows (failed_rows.go).
package redrive

import (
	"context"
	"time"

	"outbox-relay/internal/deadletter"
	"outbox-relay/internal/kafka/publisher"
	"outbox-relay/internal/sink"
)

// stopTimeout limits the wait for outstanding acknowledgements after an error or a signal.
const stopTimeout = 4 * time.Second

// Options select the relay and the dead-letter topic, and say how to connect to Kafka.
type Options struct {
	deadletter.Options

	Kafka publisher.Options
	// Encoder encodes the values that did not fit their schema when the relay first tried to publish them. It may be nil.
	Encoder sink.Encoder
}

// Queue is a [deadletter.Queue] together with its connections to Kafka.
type Queue struct {
	*deadletter.Queue

	SinkWarnings []string // the Kafka publisher's warnings during the last call of Publish

	options    Options
	topic      *publisher.Letters // the client for the dead-letter topic and its consumer group
	disconnect func()             // cancels the context of the connections
}

// Open connects to Kafka, and reads the dead letters and their stored states. The caller must close the Queue.
//
// The connections stay open for a few seconds after ctx ends. An interrupted command can therefore still store which
// dead letters it has published, and the next run does not duplicate them.
func Open(ctx context.Context, o Options) (*Queue, error) {
	connected, cancel := context.WithCancel(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() { time.AfterFunc(2*stopTimeout, cancel) })
	q := &Queue{options: o, disconnect: func() { stop(); cancel() }}

	var err error
	if q.topic, err = publisher.OpenLetters(connected, o.Kafka, o.Topic, deadletter.Group(o.Relay)); err != nil {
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
	_ = q.topic.Close() // an error loses nothing, because each commit has already been confirmed
	q.disconnect()
}

// ReadProgress returns the stored states from the consumer group, without reading the dead letters themselves.
func ReadProgress(ctx context.Context, o Options) (*deadletter.Progress, error) {
	ctx, disconnect := context.WithCancel(ctx)
	defer disconnect()

	topic, err := publisher.OpenLetters(ctx, o.Kafka, o.Topic, deadletter.Group(o.Relay))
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
