package checkpoint

import (
	"encoding/json"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/support/loss"
)

// Begun is a transaction of which some rows are done with.
type Begun struct {
	// GTID is what the source calls the transaction.
	GTID string `json:"gtid"`
	// Rows is how many of its rows in watched tables, counted from the first
	// one, need not be read again. At least 1. The count holds for the watched
	// tables of the checkpoint only.
	Rows int `json:"rows"`
	// CommitMicros is when it committed, in microseconds since 1970, 0 where
	// that is not known: a server that has lost it may give its GTID to
	// another transaction, of which nothing is done.
	CommitMicros int64 `json:"commit_micros,omitempty"`
}

// Last is a transaction and when it committed.
type Last struct {
	GTID         string `json:"gtid"`
	CommitMicros int64  `json:"commit_micros"` // microseconds since 1970
}

// CommitTime returns when l committed, or zero if l is nil.
func (l *Last) CommitTime() time.Time {
	if l == nil {
		return time.Time{}
	}
	return time.UnixMicro(l.CommitMicros)
}

// Skip is an operator's decision to pass one row that cannot be published. It is removed once the checkpoint is past
// the row.
type Skip struct {
	// Position is the row's position header, or a GTID. Required.
	Position string `json:"position"`
	// Table, ID and CommitMicros identify the row, so that the skip does not apply to another one that reuses the
	// position. ID may be invalid UTF-8.
	Table        string `json:"table,omitempty"`
	ID           []byte `json:"id,omitempty"`
	CommitMicros int64  `json:"commit_micros,omitempty"`
	// DeadLetter sends the row to the dead-letter topic instead of dropping it.
	DeadLetter bool `json:"dead_letter,omitempty"`
}

// Checkpoint is the progress of a relay as it is stored. A restart continues
// after GTIDSet; the other fields tell people and the next start about it.
type Checkpoint struct {
	// Name is the name of the relay that owns the checkpoint.
	Name string
	// GTIDSet are the transactions that need not be read again: everything
	// before the start position and everything that was acknowledged. Never nil.
	// It may be of any gtid.Kind.
	GTIDSet *gtid.Set
	// Begun are transactions outside GTIDSet of which the first rows were
	// acknowledged. A restart gets them again from the source and skips those
	// rows.
	Begun []Begun
	// Skips are the operator's skips that the position has not passed yet.
	Skips []Skip
	// Snapshot is the progress of reading existing rows; nil without.
	Snapshot *Snapshot
	// SourceUUID is the server_uuid of the server that was read last.
	SourceUUID string
	// BinlogFile and BinlogPosition are where the last transaction of GTIDSet
	// ended on that server. A start resumes by GTID, and uses them to look for
	// transactions that a dump by GTID would leave out.
	BinlogFile     string
	BinlogPosition uint64
	// Last is that transaction, by which a start knows whether the server has
	// given its GTID to another one since; nil where it is not known.
	Last *Last
	// Tables are the watched tables.
	Tables []string
	// Columns is what the reader remembers of the tables' columns where the
	// binlog does not name them. JSON of the reader's own, kept in value,
	// not in form; may be empty.
	Columns json.RawMessage
	// Servers is what the reader remembers about individual servers, as its own JSON; may be empty.
	Servers json.RawMessage
	// Marking says which published rows are still to be marked or deleted, as the marker's own JSON; may be empty.
	Marking json.RawMessage
	// Losses record that rows may be missing from Kafka, until an operator dismisses them.
	Losses loss.List
	// Polling marks the checkpoint of a relay in poll mode, whose progress is in its tables. GTIDSet is empty.
	Polling bool
	// Paused is since when publishing is paused on a person's word, stored in
	// UTC; zero while it is not. A restart stays paused.
	Paused time.Time
	// FencingToken grows with each relay instance that takes over.
	FencingToken uint64
	// Instance identifies the relay instance that saved.
	Instance string
	// Time is when it was saved; stored in UTC.
	Time time.Time
}
