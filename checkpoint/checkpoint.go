package checkpoint

import (
	"encoding/json"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/problem/rowlist"
)

// Begun is a partially published transaction.
type Begun struct {
	// GTID identifies the transaction on the source.
	GTID string `json:"gtid"`
	// Rows counts the transaction's first rows in watched tables, which need not be published again. It is at least 1, and
	// is valid only for the checkpoint's Tables.
	Rows int `json:"rows"`
	// CommitMicros is the commit time in microseconds since 1970, or 0 if unknown. A server that has lost the transaction
	// may reuse its GTID, and the time keeps Rows from being applied to that other transaction.
	CommitMicros int64 `json:"commit_micros,omitempty"`
}

// Last is a transaction and its commit time.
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

// Skip is an operator's decision to leave out one row that cannot be published. The Skip is removed once the checkpoint
// is past the row.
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

// Checkpoint is a relay's stored progress. A restart continues after GTIDSet. The other fields inform operators and the
// next start.
type Checkpoint struct {
	// Name is the name of the relay that owns the checkpoint.
	Name string
	// GTIDSet holds the transactions that need not be read again: those before the start position and those acknowledged.
	// It is never nil and may be of any gtid.Kind.
	GTIDSet *gtid.Set
	// Begun are the transactions outside GTIDSet whose first rows were acknowledged. A restart reads them again and skips
	// those rows.
	Begun []Begun
	// Skips are the operator's skips that the position has not passed yet.
	Skips []Skip
	// Snapshot is the progress of the snapshot, or nil.
	Snapshot *Snapshot
	// SourceUUID is the server_uuid of the server that was read last.
	SourceUUID string
	// BinlogFile and BinlogPosition are where the last transaction of GTIDSet ended on that server. A start resumes by
	// GTID, and uses these coordinates to look for transactions that a dump by GTID would leave out.
	BinlogFile     string
	BinlogPosition uint64
	// Last is that transaction, or nil if unknown. A start uses it to detect that the server has reused its GTID.
	Last *Last
	// Tables are the watched tables.
	Tables []string
	// Columns is what the reader remembers of the tables' columns when the binlog does not name them, as its own JSON. Its
	// value is preserved, but not its formatting. It may be empty.
	Columns json.RawMessage
	// Servers is what the reader remembers about individual servers, as its own JSON; may be empty.
	Servers json.RawMessage
	// Marking says which published rows are still to be marked or deleted, as the marker's own JSON; may be empty.
	Marking json.RawMessage
	// Losses record that rows may be missing from Kafka, until an operator dismisses them.
	Losses loss.List
	// KafkaCluster is the id of the cluster that has the records before the position, or empty if it is unknown.
	KafkaCluster string
	// Audit is how far the audit has verified the delivery of rows, as the audit's own JSON; may be empty.
	Audit json.RawMessage
	// Stalled says which rows after GTIDSet are already published, while stalled topics keep GTIDSet from advancing. It
	// may be nil.
	Stalled *Stalled
	// TopicSkips are the operator's skips of topics that the position has not passed yet.
	TopicSkips []TopicSkip
	// Polling marks the checkpoint of a relay in poll mode, whose progress is in its tables. GTIDSet is empty.
	Polling bool
	// Paused is when an operator paused publishing, stored in UTC, or zero. A restart stays paused.
	Paused time.Time
	// FencingToken increases with every session of a relay, even if the instance stays the same, and whenever a command
	// edits the checkpoint. A Store refuses a save with a lower token, so an earlier session cannot overwrite a later one.
	FencingToken uint64
	// Instance identifies the relay instance that saved.
	Instance string
	// Time is when it was saved; stored in UTC.
	Time time.Time
	// Origin identifies the position in source.start at which the relay began. It is empty if that is unknown.
	Origin string
	// Retired are the tables and patterns that were removed from the rules, and have had no new row since.
	Retired []string
	// RuleHistory says which rules applied to earlier rows, in the relay's own encoding. It seldom changes, and may be
	// empty.
	RuleHistory string
	// Updated lists the rows whose event was written with an UPDATE, until they are published or dismissed.
	Updated rowlist.List
	// Skipped lists the rows that the poison policy or an operator has skipped, until they are dismissed.
	Skipped rowlist.List
	// Filled lists the rows that a later transaction updated soon after their INSERT, as when an application fills in a
	// placeholder. A row stays listed until it is published or dismissed.
	Filled rowlist.List
	// Incidents record that a checkpoint was lost or a server was restored, until an operator dismisses them.
	Incidents problem.Stored
	// TopicIDs identifies the topics that have acknowledged records, in the relay's own encoding. It may be empty.
	TopicIDs string
	// EarlyDeletes has the tables in which someone deletes rows that may be unpublished. It may be nil.
	EarlyDeletes loss.EarlyDeletes
	// HighestIDs are kept to detect that MySQL 5.7 reuses AUTO_INCREMENT ids after a restart. They may be nil.
	HighestIDs HighestIDs
	// TopicOffsets says how far some partitions of TopicIDs were written, in the relay's own encoding. It may be empty.
	TopicOffsets string
	// OpenCodes are the codes of the open problems that come from a background check. The next session does not report
	// that it has no problems until those checks have a result.
	OpenCodes []problem.Code
	// Gaps describe the rows that a start or a change of rules may have left out, until the relay has examined them.
	Gaps []Gap
}
