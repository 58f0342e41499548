// Package deadletter owns the states of a relay's dead letters, and the order in which they are published. It does no
// I/O: the topic and the publisher are behind [Log] and [Sender]. DESIGN.md has the stored form and its reasons.
package deadletter

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"outbox-relay/internal/support/quote"
	"outbox-relay/relay"
	"outbox-relay/relay/kafka"
	"outbox-relay/router"
)

// State is what has become of a dead letter.
type State uint8

const (
	// Pending is the first state. The dead letter is listed as a problem until it enters another.
	Pending State = iota
	// Redriven is entered once Kafka has acknowledged the dead letter's own record. It is final.
	Redriven
	// Repaired is entered once Kafka has the row in another way, usually from its table after a correction. It is final.
	Repaired
	// Discarded is entered only at an operator's request. It becomes Repaired if the row is published after all.
	Discarded
)

// IsPending reports whether an operator has yet to see to the dead letter.
func (s State) IsPending() bool { return s == Pending }

// ExplainsMissingRow reports whether the dead letter explains why Kafka lacks its row. Otherwise such a row is lost.
func (s State) ExplainsMissingRow() bool { return s == Pending || s == Discarded }

// IsStoredAsDiscard reports whether the dead letter has ended without its own record being sent.
func (s State) IsStoredAsDiscard() bool { return s == Repaired || s == Discarded }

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
	// Unpublishable says why its own record can never be sent; nil if that is complete.
	Unpublishable error
	// ParksKey is set while later rows of its key follow it into the dead-letter topic.
	ParksKey bool

	orderKey orderKey // zero if its topic or key is unknown
}

// orderKey is what the rows have in common whose order is promised.
type orderKey struct{ topic, key string }

// IsParked reports whether it is a dead letter only because an earlier row of its key is one.
func (e *Entry) IsParked() bool { return e.Reason == kafka.ReasonParked }

// String names the dead letter on one line that is safe to print.
func (e *Entry) String() string {
	return quote.Terminal(fmt.Sprintf("%s (row %q of %s at %s)", e.Location, e.ID, e.Table, e.Position))
}

// DescribeRow names its row, with the reason.
func (e *Entry) DescribeRow() string {
	if e.ID == "" {
		return fmt.Sprintf("%s (%s)", e.Table, e.Reason)
	}
	return fmt.Sprintf("%s id %s (%s)", e.Table, e.ID, e.Reason)
}

// Options say whose dead letters are read, and from where.
type Options struct {
	Relay string // the relay's name
	Topic string
	// ParksKeys is set if a rule with park_keys uses the topic.
	ParksKeys bool
	// IDHeaders returns the headers whose value is the id of a table's rows, besides "id". It may be nil.
	IDHeaders func(table string) []string
}

// Group returns the consumer group that holds the state of a relay's dead letters.
func Group(relayName string) string { return "outbox-relay." + relayName + ".redrive" }

// Parse reads the headers of a message and reports whether it is a dead letter of the relay. Topics may be shared.
func Parse(relayName string, message *router.Record) (relay.DeadLetterInfo, bool) {
	info, ok := relay.ReadDeadLetter(message)
	return info, ok && (info.Relay == "" || info.Relay == relayName)
}

// parseEntry returns what a message says itself, or nil if it is not a dead letter of the relay.
func (o *Options) parseEntry(message kafka.Letter) *Entry {
	rec := message.Record
	info, ok := Parse(o.Relay, rec)
	if !ok {
		return nil
	}

	e := &Entry{
		DeadLetterInfo: info, Location: Location{message.Partition, message.Offset}, Time: message.Time.UTC(),
		Key: string(rec.Key), ValueKept: rec.Value != nil, IdempotencyKey: IdempotencyKey(rec),
	}
	_, e.Unpublishable = relay.Redrive(rec)
	if e.ID == "" {
		e.ID = o.rowIDOf(rec, e.Table)
	}

	hasTopic := e.Topic != o.Topic && router.CheckTopic([]byte(e.Topic)) == nil
	if hasTopic && rec.OrderingKey() != nil {
		e.orderKey = orderKey{e.Topic, string(rec.OrderingKey())}
	}
	return e
}

// rowIDOf returns the id that a record gives its row, or "".
func (o *Options) rowIDOf(rec *router.Record, table string) string {
	id := headerOf(rec, "id")
	if id != "" || o.IDHeaders == nil {
		return id
	}

	names := o.IDHeaders(table)
	for _, name := range names {
		id = cmp.Or(id, headerOf(rec, name))
	}
	if id != "" || !slices.Contains(names, "ce_id") {
		return id
	}

	// The router begins a structured CloudEvent with these attributes, after the frame of any schema.
	_, rest, _ := bytes.Cut(rec.Value, []byte(`{"specversion":"1.0","id":`))
	_ = json.NewDecoder(bytes.NewReader(rest)).Decode(&id) // any other value has none
	return id
}

// IdempotencyKey returns the value of that header of a record, or "".
func IdempotencyKey(rec *router.Record) string { return headerOf(rec, "idempotency_key") }

func headerOf(rec *router.Record, name string) string {
	for _, h := range rec.Headers {
		if h.Key == name {
			return string(h.Value)
		}
	}
	return ""
}
