package checkpoint

import (
	"encoding/json"
	"slices"
	"time"

	"outbox-relay/binlog/gtid"
)

// Snapshot is the progress of reading existing rows. It is immutable: methods return a new Snapshot, which may share
// memory with the old one.
//
// While Ended is nil, the binlog is not read and the position stays where the snapshot started. From then until the
// position contains Ended, rows from the binlog may repeat rows of the snapshot.
type Snapshot struct {
	// Started is when the snapshot started.
	Started time.Time `json:"started"`
	// Tables are still to be read, the current one first. Done have been read.
	Tables []SnapshotTable `json:"tables,omitempty"`
	Done   []SnapshotTable `json:"done,omitempty"`
	// Ended holds the transactions that the source had executed when the last table was finished. It is nil until then.
	Ended *gtid.Set `json:"ended,omitempty"`
}

// SnapshotTable is the progress of one table.
type SnapshotTable struct {
	Table string `json:"table"`
	// Key lists the columns by which rows are ordered. It is empty until the table has been examined.
	Key []string `json:"key,omitempty"`
	// Until is the key of the last row to read, and After that of the last row done. Both are package snapshot's own JSON,
	// and may be empty.
	Until json.RawMessage `json:"until,omitempty"`
	After json.RawMessage `json:"after,omitempty"`
	// Rows counts the rows done.
	Rows int64 `json:"rows"`
}

// NewSnapshot returns a snapshot of tables that starts at now.
func NewSnapshot(tables []string, now time.Time) *Snapshot {
	return (&Snapshot{Started: now.UTC()}).With(tables)
}

// Reading reports whether rows are still to be read. s may be nil.
func (s *Snapshot) Reading() bool { return s != nil && s.Ended == nil }

// Rows returns the number of rows done in all tables.
func (s *Snapshot) Rows() (rows int64) {
	for _, t := range s.Tables {
		rows += t.Rows
	}
	for _, t := range s.Done {
		rows += t.Rows
	}
	return rows
}

// With returns s with tables added at the end. A table that is done is read again.
func (s *Snapshot) With(tables []string) *Snapshot {
	n := *s
	n.Ended = nil
	n.Tables = slices.Clone(s.Tables)
	added := func(d SnapshotTable) bool { return slices.Contains(tables, d.Table) }
	n.Done = slices.DeleteFunc(slices.Clone(s.Done), added)
	for _, t := range tables {
		if !slices.ContainsFunc(n.Tables, func(x SnapshotTable) bool { return x.Table == t }) {
			n.Tables = append(n.Tables, SnapshotTable{Table: t})
		}
	}
	return &n
}

// Only returns s without the unwatched tables that are still to be read, and their names. s may be nil.
func (s *Snapshot) Only(watched func(table string) bool) (next *Snapshot, dropped []string) {
	if !s.Reading() {
		return s, nil
	}
	n := *s
	n.Tables = nil
	for _, t := range s.Tables {
		if watched(t.Table) {
			n.Tables = append(n.Tables, t)
		} else {
			dropped = append(dropped, t.Table)
		}
	}
	return &n, dropped
}

// Set returns s with Tables[i] replaced by t.
func (s *Snapshot) Set(i int, t SnapshotTable) *Snapshot {
	n := *s
	n.Tables = slices.Clone(s.Tables)
	n.Tables[i] = t
	return &n
}

// Finished returns s with Tables[i] moved to Done.
func (s *Snapshot) Finished(i int) *Snapshot {
	n := *s
	n.Done = append(slices.Clip(s.Done), s.Tables[i])
	n.Tables = slices.Delete(slices.Clone(s.Tables), i, i+1)
	return &n
}

// At returns s with the current table advanced by rows, the last of which has the given key.
func (s *Snapshot) At(key json.RawMessage, rows int64) *Snapshot {
	t := s.Tables[0]
	t.After, t.Rows = slices.Clone(key), t.Rows+rows
	return s.Set(0, t)
}

// valid reports whether s is consistent: Ended is set only when no table is left.
func (s *Snapshot) valid() bool { return s.Ended == nil || len(s.Tables) == 0 }
