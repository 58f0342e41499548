// Package deadletter defines the states of a relay's dead letters, and the order in which they are published. A dead
// letter is the record of a poison row, which the relay has written to a separate topic so that it can continue.
//
// Kafka cannot change or delete a single message, so a dead letter stays in its topic after it is resolved, and its
// state is stored in a consumer group. The commands and the running relay all get the states from this package, so that
// they agree. The package does no I/O: Kafka is behind [TopicStore] and [Sender]. See DESIGN.md.
//
// This file defines the states, and parses a message of the dead-letter topic into an [Entry].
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

	"outbox-relay/internal/kafka/publisher"
	"outbox-relay/internal/poison"
	"outbox-relay/internal/support/quote"
	"outbox-relay/router"
)

// State says whether a dead letter is resolved, and how.
type State uint8

const (
	// Pending is the first state. The relay reports a problem for as long as a dead letter is pending.
	Pending State = iota
	// Redriven means that Kafka has acknowledged the record that the dead letter contains, in the topic for which the
	// record was meant. This state is final.
	Redriven
	// Repaired means that the row has reached Kafka in another way, usually because fix has published the corrected row
	// from its table. This state is final.
	Repaired
	// Discarded means that an operator has decided not to publish the row. The state changes to Repaired if the row is
	// published after all.
	Discarded
)

// IsPending reports whether the dead letter is still unresolved.
func (s State) IsPending() bool { return s == Pending }

// ExplainsMissingRow reports whether a dead letter in this state is a known reason for its row to be missing from
// Kafka. In the other states the row was published, so a missing record means that the row is lost.
func (s State) ExplainsMissingRow() bool { return s == Pending || s == Discarded }

// IsStoredAsDiscard reports whether the consumer group lists a dead letter in this state as discarded. A repaired dead
// letter is stored as discarded, with an additional mark.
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

// Entry describes a dead letter. It omits the value, which can be large. The embedded DeadLetterInfo has the contents
// of the dead letter's headers: the row's table, id and position, the original topic, and the reason for the failure.
type Entry struct {
	poison.DeadLetterInfo

	Location  Location
	Time      time.Time // the timestamp of the message, in UTC
	Key       string
	ValueKept bool // the message has a value; the relay omits a value that is too large for the dead-letter topic
	State     State
	// IdempotencyKey is the value of the header idempotency_key, or empty.
	IdempotencyKey string
	// Unpublishable is nil if the dead letter is "complete", which means that it contains the whole record and can be
	// redriven. Otherwise Unpublishable says why the record cannot be rebuilt.
	Unpublishable error
	// ParksKey is set while this dead letter makes the relay send later rows with its key to the dead-letter topic too.
	ParksKey bool

	orderKey orderKey // zero if the original topic or the key is unknown
}

// orderKey identifies the rows that must be published in order: those with the same topic and the same key.
type orderKey struct{ topic, key string }

// IsParked reports whether the row became a dead letter only because an earlier row with its key is a dead letter.
func (e *Entry) IsParked() bool { return e.Reason == poison.ReasonParked }

// String describes the dead letter in one line that is safe to print on a terminal.
func (e *Entry) String() string {
	return quote.Terminal(fmt.Sprintf("%s (row %q of %s at %s)", e.Location, e.ID, e.Table, e.Position))
}

// DescribeRow returns the table and the id of the row, and the reason why the row became a dead letter.
func (e *Entry) DescribeRow() string {
	if e.ID == "" {
		return fmt.Sprintf("%s (%s)", e.Table, e.Reason)
	}
	return fmt.Sprintf("%s id %s (%s)", e.Table, e.ID, e.Reason)
}

// Options select the dead letters of one relay in one topic.
type Options struct {
	Relay string // the relay's name
	Topic string // the dead-letter topic
	// ParksKeys is set if a rule with park_keys uses the topic.
	ParksKeys bool
	// IDHeaders returns the names of the headers, other than "id", in which a table's records carry the row's id.
	// IDHeaders may be nil.
	IDHeaders func(table string) []string
}

// Group returns the name of the consumer group that stores the states of a relay's dead letters.
func Group(relayName string) string { return "outbox-relay." + relayName + ".redrive" }

// Parse reads the headers of a message, and reports whether the message is a dead letter of the named relay. Several
// relays can share a dead-letter topic. Older releases wrote no relay name, so a dead letter without a name matches
// every relay.
func Parse(relayName string, message *router.Record) (poison.DeadLetterInfo, bool) {
	info, ok := poison.ReadDeadLetter(message)
	return info, ok && (info.Relay == "" || info.Relay == relayName)
}

// parseEntry builds the Entry of a message, or returns nil if the message is not a dead letter of the relay. It does
// not set State and ParksKey, which depend on what the consumer group has stored.
func (o *Options) parseEntry(message publisher.Letter) *Entry {
	rec := message.Record
	info, ok := Parse(o.Relay, rec)
	if !ok {
		return nil
	}

	e := &Entry{
		DeadLetterInfo: info, Location: Location{message.Partition, message.Offset}, Time: message.Time.UTC(),
		Key: string(rec.Key), ValueKept: rec.Value != nil, IdempotencyKey: IdempotencyKey(rec),
	}
	// Redrive publishes nothing. It only tries to rebuild the original record.
	_, e.Unpublishable = poison.Redrive(rec)
	if e.ID == "" {
		e.ID = o.rowIDOf(rec, e.Table)
	}

	// e.Topic is the original topic. It counts as unknown if it is not a valid name, or is the dead-letter topic itself.
	hasTopic := e.Topic != o.Topic && router.CheckTopic([]byte(e.Topic)) == nil
	if hasTopic && rec.OrderingKey() != nil {
		e.orderKey = orderKey{e.Topic, string(rec.OrderingKey())}
	}
	return e
}

// rowIDOf looks for the row's id in the headers of a record, and then in a CloudEvent in the record's value. It returns
// "" if the record has no id.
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

	// A structured CloudEvent has its id in the value. The router always begins the JSON with these two attributes, but a
	// schema's prefix may come first.
	_, rest, _ := bytes.Cut(rec.Value, []byte(`{"specversion":"1.0","id":`))
	_ = json.NewDecoder(bytes.NewReader(rest)).Decode(&id) // id stays empty if the value is not a CloudEvent
	return id
}

// IdempotencyKey returns the value of a record's idempotency_key header, or "".
func IdempotencyKey(rec *router.Record) string { return headerOf(rec, "idempotency_key") }

func headerOf(rec *router.Record, name string) string {
	for _, h := range rec.Headers {
		if h.Key == name {
			return string(h.Value)
		}
	}
	return ""
}
