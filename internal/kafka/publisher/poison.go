package publisher

import (
	"fmt"

	"outbox-relay/internal/poison"
	"outbox-relay/internal/support/quote"
	"outbox-relay/router"
)

// The reasons of a [PoisonError]. The set is fixed, so a metric may be labelled by it.
const (
	// ReasonInvalidTopic: a producer cannot write to a topic of this name.
	ReasonInvalidTopic = "invalid_topic"
	// ReasonTooLarge: alone and compressed, the record exceeds its topic's limit or Options.MaxRequestSize.
	ReasonTooLarge = string(poison.TooLarge)
	// ReasonInvalidTimestamp: the timestamp is negative, beyond the year 2262 or outside the bounds of its topic.
	ReasonInvalidTimestamp = "invalid_timestamp"
	// ReasonInvalidPartition: the record names a partition that its topic does not have.
	ReasonInvalidPartition = "invalid_partition"
	// ReasonNullKey: a null key for a compacted topic.
	ReasonNullKey = "null_key"
	// ReasonRefused: a broker rejected the record as invalid.
	ReasonRefused = "refused"
)

// PoisonError describes a record that Kafka can never accept. It shares no memory with the record, and holds no key,
// value or header other than the id and position. Callers and hooks receive it as the cause inside a [poison.Poison].
type PoisonError struct {
	// Reason is one of the constants above, or [poison.ReasonParked].
	Reason string
	// Topic and Partition are the destination. Partition is -1 if none was chosen yet.
	Topic     string
	Partition int32
	// Table and ID identify the row in messages.
	Table string
	ID    string
	// Position is the row's position, or empty if the record has none.
	Position string
	// Seq is the sequence number that was passed to Publish.
	Seq uint64
	// Size is the size in bytes of an uncompressed batch of this record alone.
	Size int
	// Err is the cause: a failed check or a broker's error code.
	Err error
}

// Error returns a one-line message.
func (e *PoisonError) Error() string {
	where := fmt.Sprintf("poison record for topic %s", e.Topic)
	if e.Partition >= 0 {
		where += fmt.Sprintf(" partition %d", e.Partition)
	}
	if e.Table != "" {
		where += ", table " + e.Table
	}
	if e.ID != "" {
		where += fmt.Sprintf(", id %q", e.ID)
	}
	if e.Position != "" {
		where += ", position " + e.Position
	}
	text := fmt.Sprintf("%s, %d bytes: %s", where, e.Size, e.Reason)
	if e.Err != nil {
		text += ": " + e.Err.Error()
	}
	return quote.Terminal(text)
}

// Unwrap returns Err.
func (e *PoisonError) Unwrap() error { return e.Err }

// Detail returns the message without the row and the reason, for a caller that names them itself.
func (e *PoisonError) Detail() string {
	text := "topic " + e.Topic
	if e.Partition >= 0 {
		text += fmt.Sprintf(" partition %d", e.Partition)
	}
	return fmt.Sprintf("%s, %d bytes", text, e.Size)
}

// poisonOfRecordLocked returns the error for a record that is rejected before it is queued.
func (p *Publisher) poisonOfRecordLocked(
	reason string, err error, rec *router.Record, layout entryLayout, seq uint64,
) *PoisonError {
	dst := make([]byte, layout.size)
	layout.put(dst, rec, seq, p.originIndexLocked(rec))
	return p.poisonOfEntryLocked(dst, rec.Topic, rec.Partition, reason, err)
}

// poisonOfEntryLocked returns the error that describes a rejected entry.
func (p *Publisher) poisonOfEntryLocked(e entry, topic string, partition int32, reason string, err error) *PoisonError {
	id, position := e.idAndPosition()
	return &PoisonError{
		Reason: reason, Topic: topic, Partition: partition, Table: p.origins[e.origin()].table, ID: id, Position: position,
		Seq: e.seq(), Size: aloneSize(e.bodySize()), Err: p.withGzipAdviceLocked(err, topic, e),
	}
}
