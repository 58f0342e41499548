package verify

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"outbox-relay/internal/problem/loss"
)

// Status is what has become of a row.
type Status uint8

// The statuses of a row.
const (
	Delivered Status = iota
	Missing
	Different
	Unknown
	InFlight
	Ignored
	DeadLettered
	Skipped
	Expired
	Compacted
	BeforeStart
	BeforeHistory
)

var statusNames = [...]string{
	"delivered", "missing", "different", "unknown", "in_flight", "ignored", "dead_lettered", "skipped", "expired",
	"compacted", "before_start", "before_history",
}

// Statuses returns all statuses.
func Statuses() (all []Status) {
	for i := range statusNames {
		all = append(all, Status(i))
	}
	return all
}

func (s Status) String() string { return statusNames[s] }

// Words returns the human-readable name.
func (s Status) Words() string { return strings.ReplaceAll(s.String(), "_", " ") }

// MarshalText returns the name.
func (s Status) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// Finding is the status of one row.
type Finding struct {
	Status Status    `json:"status"`
	Table  string    `json:"table"`
	ID     string    `json:"id"`
	Time   time.Time `json:"time,omitzero"`
	Topic  string    `json:"topic,omitempty"`
	Detail string    `json:"detail,omitempty"`
	// Record is the row's record, its dead letter, or the record that replaced it in a compacted topic.
	Record *Location `json:"record,omitempty"`
	Copies int64     `json:"copies,omitempty"`

	// Key and KeyID name a row as loss.Rows does. They are set for a row that was read from a table without an id column.
	Key   []string `json:"-"`
	KeyID string   `json:"-"`

	// PublishedByRelay is set if the relay has published a delivered row itself, before any repair or replay. Origin is then
	// OriginOf that record's position in the binlog.
	PublishedByRelay bool   `json:"-"`
	Origin           uint64 `json:"-"`
	// NoTopic is set if Repair would leave the row out with ErrNoTopic.
	NoTopic bool `json:"-"`

	// Repairable is set if Repair would publish the row, and Compacts if its topic is compacted.
	Repairable, TopicIsCompacted bool `json:"-"`

	// For a Window: Serial is that of the row. Unlogged is set for a row of a table whose INSERT was not added, and
	// Rekeyed for one whose INSERT has another topic or key.
	Serial                         uint64 `json:"-"`
	HasNoInsert, TopicOrKeyChanged bool   `json:"-"`
	// EqualRecordsAreTaken is set if equal rows have taken all the records that equal this one's. Which of them is left without
	// a record is arbitrary, so another may be the one that Kafka lacks.
	EqualRecordsAreTaken bool `json:"-"`
	// Written is the time by which a range selects the row, or zero. Time may be that of its event instead.
	Written time.Time `json:"-"`
	// Denied is set if a Window may not read the row's topic. Status then proves nothing.
	Denied error `json:"-"`
}

// ListedID returns the id under which a problem lists the row.
func (f *Finding) ListedID() string { return cmp.Or(f.KeyID, loss.ID(f.ID)) }

// OriginOf returns the Finding.Origin of a record with that position header.
func OriginOf(position string) uint64 { return hashOf([]byte(position)) }

// Location is where a record is.
type Location struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Offset    int64  `json:"offset"`
}

func (l Location) String() string {
	return fmt.Sprintf("topic %s, partition %d, offset %d", l.Topic, l.Partition, l.Offset)
}

// Report is the result of a comparison.
type Report struct {
	Rows   int64            `json:"rows"`
	Counts map[Status]int64 `json:"counts"`
	// Duplicates counts the records of a row after its first, including replayed ones.
	Duplicates int64 `json:"duplicates"`
	// Repairable counts the missing and different rows that Repair would publish.
	Repairable int64 `json:"repairable"`
	// Incomplete is set if some of the selected rows could not be examined; Notes say why.
	Incomplete bool     `json:"incomplete"`
	Notes      []string `json:"notes,omitempty"`
	// Covered says which rows were read, and from when.
	Covered []string `json:"covered"`
	// BinlogSince is the time from which the binlog was read; zero if it was not.
	BinlogSince time.Time `json:"binlog_since,omitzero"`
	// MarkErr is why a repair could not mark the rows that it has published.
	MarkErr error `json:"-"`
	// Marked counts the rows that a repair has marked.
	Marked int64 `json:"-"`
	// IncompleteReasons are the Notes that make the report Incomplete, apart from those about deleted rows that no binlog has.
	IncompleteReasons []string `json:"-"`
	// PrematureReason says why rows cannot be judged until the relay or another producer goes on, or is empty.
	PrematureReason string `json:"-"`

	// MayPredateRelay counts the rows that are neither delivered nor in flight, and may be older than the first start.
	MayPredateRelay int64 `json:"-"`

	// HaltedSince is Halted.Since for a later request, or zero if it was not found.
	HaltedSince time.Time `json:"-"`

	// MatchedByDigest counts the delivered rows of a Window that needed no join.
	MatchedByDigest int64 `json:"-"`

	unmarked         unmarkedRows
	survivingRecords survivingRecords
	leftovers        leftoverResults

	valuesDiffer bool // between a row and a record with its id and key; see compareNormalizing

	run             *run
	absentRows      int64        // rows whose status rests on not finding a record
	deliveredCounts *entrySorter // for a Tally: seq rows were counted as delivered, and Kafka has copies records with their content
	findings        *entrySorter // in the order in which the rows were read
}

// Close releases the report's temporary files.
func (r *Report) Close() {
	r.findings.Close()
	r.deliveredCounts.Close()
}

// Each visits the rows that have a status of Request.List, in the order in which they were read.
func (r *Report) Each(ctx context.Context, visit func(Finding) error) error {
	return r.findings.each(ctx, func(e *entry) error { return visit(r.run.newFinding(e)) }, nil)
}

func (r *run) newFinding(e *entry) Finding {
	f := Finding{
		Status: e.status, Table: r.tables.list[e.table].name, ID: string(e.id), Topic: r.topics.list[e.topic].name,
		Detail: e.detail, Copies: e.copies, PublishedByRelay: e.record.has(wasPublishedByRelay), Origin: e.recordOrigin,
		Serial: e.rowSerial, HasNoInsert: e.isWithoutInsert(), TopicOrKeyChanged: e.joined.has(topicOrKeyChanged),
		EqualRecordsAreTaken: e.joined.has(equalRecordsAreTaken), NoTopic: e.isRepairable() && r.topics.absentTopic(e) != "",
	}
	f.Key, f.KeyID = r.tables.list[e.table].key, e.keyID
	f.Repairable, f.TopicIsCompacted = e.isRepairable(), r.topics.list[e.topic].Compacted
	if t := r.topics.list[e.topic]; !t.isFormer {
		f.Denied = t.deniedErr
	}
	if e.millis > 0 {
		f.Time = time.UnixMilli(e.millis).UTC()
	}
	if written := cmp.Or(e.writtenMillis, e.millis); written > 0 {
		f.Written = time.UnixMilli(written).UTC()
	}
	if e.joined.has(hasRecordLocation) {
		f.Record = &Location{r.topics.list[e.at.topic].name, e.at.partition, e.at.offset}
	}
	if at := r.poisonRows.corrections[e.seq]; at != nil {
		f.Record = at
	}
	return f
}
