// Package redrive lists, publishes and discards the dead letters of one relay.
//
// Dead letters stay in their topic. Their state is kept in a consumer group, per partition: the committed offset is
// how far redrive has come, and its metadata lists what was discarded. Redrive continues after a dead letter that holds
// no complete record. Its headers show that, so it stays pending before the offset too, without any stored state.
// The offset never passes a dead letter whose topic is missing. The metadata then says what was published after it.
package redrive

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"outbox-relay/internal/support/quote"
	"outbox-relay/relay"
	"outbox-relay/relay/kafka"
	"outbox-relay/router"
)

// stopTimeout bounds the wait for acknowledgements after an error or a signal.
const stopTimeout = 4 * time.Second

// Options say whose dead letters to open.
type Options struct {
	Kafka kafka.Options
	Relay string // the relay's name
	Topic string
	// ParksKeys makes Redrive catch up with the running relay, so that it releases its parked keys.
	ParksKeys bool
	// Encoder frames the values that did not fit their schema when they were first published. It may be nil.
	Encoder relay.Encoder
}

// Group returns the consumer group that holds the state of a relay's dead letters.
func Group(relayName string) string { return "outbox-relay." + relayName + ".redrive" }

// Parse reads the headers of a message and reports whether it is a dead letter of the relay. Topics may be shared.
func Parse(relayName string, message *router.Record) (relay.DeadLetterInfo, bool) {
	info, ok := relay.ReadDeadLetter(message)
	return info, ok && (info.Relay == "" || info.Relay == relayName)
}

// Location identifies a message in the dead-letter topic.
type Location struct {
	Partition int32
	Offset    int64
}

func (l Location) String() string { return fmt.Sprintf("%d:%d", l.Partition, l.Offset) }

// ParseLocation parses PARTITION:OFFSET.
func ParseLocation(text string) (Location, error) {
	first, second, _ := strings.Cut(text, ":")
	partition, err1 := strconv.ParseUint(first, 10, 31)
	offset, err2 := strconv.ParseUint(second, 10, 63)
	if err1 != nil || err2 != nil {
		return Location{}, fmt.Errorf(`%q is not PARTITION:OFFSET, the first column of "dead-letter list"`, text)
	}
	return Location{int32(partition), int64(offset)}, nil
}

// State is what has become of a dead letter.
type State uint8

// The states of a dead letter.
const (
	Pending State = iota
	Published
	Discarded
)

// Entry describes a dead letter without its value.
type Entry struct {
	relay.DeadLetterInfo

	Location  Location
	Time      time.Time
	Key       string
	ValueKept bool
	State     State
	// IdempotencyKey is the value of that header, or empty.
	IdempotencyKey string
	// Unpublishable says why redrive can never publish it; nil if it holds a complete record.
	Unpublishable error
}

// IdempotencyKey returns the value of that header of a record, or "".
func IdempotencyKey(rec *router.Record) string {
	for _, h := range rec.Headers {
		if h.Key == "idempotency_key" {
			return string(h.Value)
		}
	}
	return ""
}

// Parked reports whether it is a dead letter only because an earlier row of its key is one.
func (e *Entry) Parked() bool { return e.Reason == kafka.ReasonParked }

// String names the dead letter on one line that is safe to print.
func (e *Entry) String() string {
	return quote.Terminal(fmt.Sprintf("%s (row %q of %s at %s)", e.Location, e.ID, e.Table, e.Position))
}

// Queue is one relay's view of a dead-letter topic. One goroutine uses it, and only one Queue at a time may change
// a relay's state. Its methods block for the network.
type Queue struct {
	o          Options
	topic      *kafka.Letters
	discards   map[int32]discards // by partition
	disconnect func()

	acked   map[digest]ack
	altered []int32 // partitions whose receipt does not fit, although none of its dead letters has expired
}

// Open connects and reads the stored state. Connections outlive ctx by a few seconds, so that progress can be saved.
func Open(ctx context.Context, o Options) (*Queue, error) {
	connected, cancel := context.WithCancel(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() { time.AfterFunc(2*stopTimeout, cancel) })
	q := &Queue{o: o, acked: map[digest]ack{}, disconnect: func() { stop(); cancel() }}
	var err error
	if q.topic, err = kafka.OpenLetters(connected, o.Kafka, o.Topic, Group(o.Relay)); err != nil {
		q.disconnect()
		return nil, err
	}
	if err = q.loadDiscards(ctx); err == nil {
		err = q.checkReceipts(ctx)
	}
	if err != nil {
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

// List calls visit for every dead letter that the topic retains, in any state, partition by partition.
func (q *Queue) List(ctx context.Context, visit func(*Entry) error) error {
	return q.topic.Read(ctx, kafka.Reading{All: true}, func(message kafka.Letter) error {
		if e, _ := q.classify(message); e != nil {
			return visit(e)
		}
		return nil
	})
}

// classify returns the entry of a message and the original record. Both are nil if the message is not a dead letter of
// this relay; the record is nil if the dead letter is unpublishable.
func (q *Queue) classify(message kafka.Letter) (*Entry, *router.Record) {
	info, ok := Parse(q.o.Relay, message.Record)
	if !ok {
		return nil, nil
	}
	rec, err := relay.Redrive(message.Record)
	e := &Entry{
		DeadLetterInfo: info, Location: Location{message.Partition, message.Offset}, Time: message.Time.UTC(),
		Key: string(message.Record.Key), ValueKept: message.Record.Value != nil, Unpublishable: err,
		IdempotencyKey: IdempotencyKey(message.Record),
	}
	switch {
	case q.discards[message.Partition].contains(e):
		e.State = Discarded
	case err == nil && (message.Done || message.Offset < q.discards[message.Partition].Ahead[e.Topic]):
		e.State = Published
	}
	return e, rec
}
