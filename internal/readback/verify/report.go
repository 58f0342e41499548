package verify

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"outbox-relay/internal/problem/loss"
)

// This file defines the result of comparing rows with Kafka. Each row gets a Status. A Report counts the rows by
// status, and can list individual rows as Findings. There may be millions of findings, so the report keeps them in a
// temporary file, in the compact form of an entry. Other files add the methods that act on a report, such as Repair.

// Status is the result of comparing one row with Kafka.
type Status uint8

// The statuses of a row.
const (
	Delivered     Status = iota // Kafka has the row's record
	Missing                     // the row is missing from Kafka, and the relay is not going to publish it
	Different                   // Kafka has a record with the row's id, but with other content
	Unknown                     // the comparison cannot tell whether the row was delivered
	InFlight                    // the relay has not finished publishing the row
	Ignored                     // the rules ignore the row
	DeadLettered                // the relay has written the row to a dead-letter topic
	Skipped                     // the row was left out by an operator or by the poison policy
	Expired                     // retention has removed the record, or the row's former topic was deleted
	Compacted                   // compaction has removed the record
	BeforeStart                 // the row is from before the relay began to publish its table to this cluster
	BeforeHistory               // no record was found, and the rules of the row's time are no longer stored
	// Duplicate is not the status of a row, and is not counted. It marks an additional finding for a row that has more
	// records than one.
	Duplicate
)

var statusNames = [...]string{
	"delivered", "missing", "different", "unknown", "in_flight", "ignored", "dead_lettered", "skipped", "expired",
	"compacted", "before_start", "before_history", "duplicate",
}

// Statuses returns all statuses that a row can have.
func Statuses() (all []Status) {
	for s := range Duplicate {
		all = append(all, s)
	}
	return all
}

func (s Status) String() string { return statusNames[s] }

// Words returns the name with spaces instead of underscores, for use in a sentence.
func (s Status) Words() string { return strings.ReplaceAll(s.String(), "_", " ") }

// MarshalText returns the name.
func (s Status) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// Finding is the status of one row, with the details that explain it.
type Finding struct {
	Status Status    `json:"status"`
	Table  string    `json:"table"`
	ID     string    `json:"id"`
	Time   time.Time `json:"time,omitzero"`
	Topic  string    `json:"topic,omitempty"`
	Detail string    `json:"detail,omitempty"`
	// Record is the location of the row's record or dead letter or, in a compacted topic, of the record that replaced the
	// row's record.
	Record *Location `json:"record,omitempty"`
	Copies int64     `json:"copies,omitempty"` // the number of records that were found for the row

	// Key has the names of the primary key's columns, and KeyID the row's values for them, in the format of loss.Rows.
	// They are set only for a row that was read from a table without an id column.
	Key   []string `json:"-"`
	KeyID string   `json:"-"`

	// PublishedByRelay is set if the first record of a delivered row came from the relay itself, and not from a repair or
	// a replay. Origin is then the hash of that record's binlog position, as OriginOf computes it.
	PublishedByRelay bool   `json:"-"`
	Origin           uint64 `json:"-"`
	// NoTopic is set if Repair would leave the row out because its topic does not exist.
	NoTopic bool `json:"-"`

	// Repairable is set if Repair would publish the row. TopicIsCompacted is set if the row's topic is compacted.
	Repairable, TopicIsCompacted bool `json:"-"`

	// Serial, HasNoInsert and TopicOrKeyChanged are for the audit. Serial is the row's AUTO_INCREMENT value, if the audit
	// supplied one. HasNoInsert is set for a row from a table whose INSERT was not added to the Window. TopicOrKeyChanged
	// is set if the INSERT was added, but has another topic or key than the row.
	Serial                         uint64 `json:"-"`
	HasNoInsert, TopicOrKeyChanged bool   `json:"-"`
	// EqualRecordsAreTaken is set if records equal to the row's exist, but were all matched with other, equal rows. The
	// choice among equal rows is arbitrary, so the row that is really missing from Kafka may be one of the others.
	EqualRecordsAreTaken bool `json:"-"`
	// Written is when the row was written, which is the time that --since and --until apply to. It is zero if unknown.
	// Time can differ, because a rule may take the record's timestamp from a column with the time of the event.
	Written time.Time `json:"-"`
	// Denied is the error from Kafka if the audit is not allowed to read the row's topic. Status is then meaningless.
	Denied error `json:"-"`
}

// ListedID returns the id by which a problem lists the row.
func (f *Finding) ListedID() string { return cmp.Or(f.KeyID, loss.ID(f.ID)) }

// OriginOf returns the Finding.Origin of a record whose position header has the given value.
func OriginOf(position string) uint64 { return hashOf([]byte(position)) }

// Location identifies a record in Kafka.
type Location struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Offset    int64  `json:"offset"`
	// Timestamp is the record's own, and TimestampType says who has set it. Both are empty for a record without one.
	Timestamp     time.Time `json:"timestamp,omitzero"`
	TimestampType string    `json:"timestamp_type,omitempty"`
}

// The types of a record's timestamp, as Kafka names them.
const (
	CreateTime    = "CreateTime"    // the producer chose the timestamp
	LogAppendTime = "LogAppendTime" // the timestamp is when the broker stored the record
)

func (l Location) String() string {
	return fmt.Sprintf("topic %s, partition %d, offset %d", l.Topic, l.Partition, l.Offset)
}

// Report is the result of a comparison. The caller must close it.
type Report struct {
	Rows   int64            `json:"rows"`
	Counts map[Status]int64 `json:"counts"`
	// Duplicates counts the records that rows have in addition to their first, including replayed records.
	Duplicates int64 `json:"duplicates"`
	// Repairable counts the missing and different rows that Repair would publish.
	Repairable int64 `json:"repairable"`
	// Incomplete is set if some of the selected rows could not be examined. Notes then includes the reasons.
	Incomplete bool     `json:"incomplete"`
	Notes      []string `json:"notes,omitempty"`
	// Covered describes, for the operator, which tables and which part of the binlog were read.
	Covered []string `json:"covered"`
	// BinlogSince is the time from which the binlog was read, or zero if the binlog was not read.
	BinlogSince time.Time `json:"binlog_since,omitzero"`
	// MarkErr is the error that prevented a repair from marking the rows that it published.
	MarkErr error `json:"-"`
	// Marked counts the rows that a repair has marked.
	Marked int64 `json:"-"`
	// IncompleteReasons are the Notes that make the report Incomplete, except for notes about deleted rows that the binlog
	// does not have. UnverifiedTables examines that case.
	IncompleteReasons []string `json:"-"`
	// PrematureReason, if not empty, explains why some rows cannot be classified yet. For example, the relay has halted
	// before them, or another producer's open transaction hides records.
	PrematureReason string `json:"-"`

	// MayPredateRelay counts the rows that are neither delivered nor in flight, and that may be older than the relay's
	// first start. An existing publisher may have sent those rows.
	MayPredateRelay int64 `json:"-"`

	// HaltedSince is the commit time of the transaction in Request.Halted, or zero if it was not found. A later request
	// can pass it as Halted.Since, which saves looking for the transaction again.
	HaltedSince time.Time `json:"-"`

	// MatchedByDigest counts the delivered rows of a Window that were confirmed by the quick check in digests.go, without
	// a full comparison.
	MatchedByDigest int64 `json:"-"`

	unmarked         unmarkedRows     // for MarkDelivered
	survivingRecords survivingRecords // for UnverifiedTables
	leftovers        leftoverResults  // for DeleteDelivered and Remaining

	// valuesDiffer is set if a record has a row's id and key, but another value. compareNormalizing then compares again,
	// in case only the formatting of JSON differs.
	valuesDiffer bool

	run             *run         // the comparison that produced the report
	absentRows      int64        // the number of rows whose status could change if older records were read
	deliveredCounts *entrySorter // the numbers of equal rows and records, for a CrossSourceTally
	findings        *entrySorter // the rows that Each lists, in the order in which they were read
}

// Close releases the report's temporary files.
func (r *Report) Close() {
	r.findings.Close()
	r.deliveredCounts.Close()
}

// Each visits the rows whose status is in Request.ListedStatuses, in the order in which the rows were read.
func (r *Report) Each(ctx context.Context, visit func(Finding) error) error {
	return r.findings.each(ctx, func(e *entry) error { return visit(r.run.newFinding(e)) }, nil)
}

// newFinding converts the entry of a classified row to a Finding.
func (r *run) newFinding(e *entry) Finding {
	f := Finding{
		Status: e.status, Table: r.tables.list[e.table].name, ID: string(e.id), Topic: r.topics.list[e.topic].name,
		Detail: e.detail, Copies: e.copies, PublishedByRelay: e.provenance.has(wasPublishedByRelay), Origin: e.recordOrigin,
		Serial: e.rowSerial, HasNoInsert: e.isWithoutInsert(), TopicOrKeyChanged: e.joined.has(topicOrKeyChanged),
		EqualRecordsAreTaken: e.joined.has(equalRecordsAreTaken), NoTopic: e.isRepairable() && r.topics.absentTopic(e) != "",
	}
	f.Key, f.KeyID = r.tables.list[e.table].key, e.keyID
	f.Repairable, f.TopicIsCompacted = e.isRepairable(), r.topics.list[e.topic].Compacted
	if t := r.topics.list[e.topic]; !t.isFormer { // a topic that only earlier rules use need not be readable
		f.Denied = t.deniedErr
	}

	if e.kafkaMillis > 0 {
		f.Time = time.UnixMilli(e.kafkaMillis).UTC()
	}
	if written := cmp.Or(e.writtenMillis, e.kafkaMillis); written > 0 {
		f.Written = time.UnixMilli(written).UTC()
	}

	if e.joined.has(hasRecordLocation) {
		f.Record = e.at.inTopic(r.topics.list[e.at.topic].name)
	}
	if at := r.poisonRows.corrections[e.seq]; at != nil { // the row was published as a corrected row
		f.Record = at
	}
	return f
}
