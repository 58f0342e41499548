package sink

import (
	"time"

	"outbox-relay/router"
)

// Isolator is how a sink reports its stalled topics and returns their records, so that they can wait elsewhere. Its
// methods are safe for concurrent use and do not block. The Publish and Refuse of such a sink accept a record that fits
// even if their context has ended.
type Isolator interface {
	// Stalling receives after a topic or a partition has stalled.
	Stalling() <-chan struct{}
	// Stalls returns the topics with records that cannot be published now.
	Stalls() []StalledTopic
	// Recall removes the stalled records of a topic, if take is set, and returns them. The records of a key are in order,
	// and none of that key that stays is later. The first record of each stalled partition stays, to find out when the
	// stall ends, and so does a batch that may be in the log. keep gives each that stays a new sequence number, unless
	// it is being sent; it must not call the Sink. Publish must not run meanwhile.
	Recall(topic string, take bool, keep func(rec *router.Record, seq uint64) uint64) []RecalledRecord
	// Unacknowledged passes visit every record that it still has, also once it has stopped. visit must not call the
	// Sink, except for PartitionOf.
	Unacknowledged(visit func(*router.Record))
	// PartitionOf returns a record's partition among n, or router.AnyPartition if any will do.
	PartitionOf(rec *router.Record, n int32) int32
}

// StalledTopic is a topic whose records cannot be published now.
type StalledTopic struct {
	Name string
	// Count is its number of partitions, or 0 if that is unknown. Partitions are the stalled ones, or nil for all.
	Count      int32
	Partitions []int32
	// Isolated is set if the stall is known not to be an outage of all of Kafka: a broker has reported the stall itself,
	// or has responded since the stall began.
	Isolated bool
	// Rejected is set if no record of the topic can be expected to get through, either because all of its partitions are
	// stalled or because Denied is set.
	//
	// Denied is set if the cause is the topic itself and not a broker, as when the topic is missing or the relay may not
	// write to it.
	Rejected, Denied bool
	// Accepted is set if Kafka has acknowledged a record of this sink for the topic at some earlier time. The topic's name
	// is then not misspelled.
	Accepted bool
	// Records counts those that wait in the sink, and Oldest is when the first was enqueued.
	Records int
	Oldest  time.Time
	// OldestRow is the row whose record has waited longest.
	OldestRow Row
}

// Row identifies the outbox row of a record in messages.
type Row struct {
	Table string // empty if the row is unknown
	ID    string // the bytes of router.Record.ID; empty if the row has no id
}

// RowOf returns the row of a record. The result shares no memory with the record's buffers.
func RowOf(rec *router.Record) Row { return Row{Table: rec.Table, ID: string(rec.ID)} }

// RecalledRecord is a record that Isolator.Recall has removed from the sink.
type RecalledRecord struct {
	*router.Record

	Seq     uint64
	Refusal error // the cause that it was passed to Refuse with, or nil
}
