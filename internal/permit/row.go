// Package permit lets one run of fix resolve many poison rows, each of which would otherwise halt the relay again.
//
// fix first counts the poison rows after the checkpoint, and looks each one up in its table to see whether the operator
// has corrected it ([Count]). It then sends the halted relay a list of those rows ([Permit]). When the relay reaches a
// listed INSERT in the binlog, it publishes the corrected row or discards the row, instead of halting ([Cursor]).
// The package does no I/O; package poisonread does the reading. See DESIGN.md.
//
// This file defines how a poison row is identified in the binlog and in its table, and which states it can have.
package permit

import (
	"cmp"
	"slices"
	"strconv"

	"outbox-relay/binlog"
	"outbox-relay/internal/poison"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/table/rowid"
	"outbox-relay/router"
)

// NameOf returns the Name of a row that was read from the binlog.
func NameOf(row *binlog.Row) poison.Name {
	name := poison.Name{Table: router.TableName{Schema: row.Table.Schema, Name: row.Table.Name}.String()}
	if named, ok := rowid.Of(name.Table, row.Table.Columns, row.Cells); ok {
		name.Key, name.ID = loss.ID(named.Key...), named.IDs.String()
	}
	return name
}

// Stalled is the reason for counting a row whose valid record is waiting for a stalled topic. The other reasons are
// poison.TooLarge and those of the router.
const Stalled router.Reason = "stalled"

// RowPosition locates a row in the binlog. It is comparable, so it can be the key of a map.
type RowPosition struct {
	GTID   string
	Number int // of the row within its transaction
}

// Insert identifies the INSERT of a poison row in the binlog. A permit applies to a row only if all fields match.
type Insert struct {
	poison.Name

	GTID   string `json:"gtid"`
	Number int    `json:"number"` // of the row within its transaction
	// CommitMicros is the commit time. It distinguishes two transactions with the same GTID, which can occur when a
	// failover loses a transaction and its GTID is used again.
	CommitMicros int64         `json:"commit_micros"`
	Reason       router.Reason `json:"reason"` // why the inserted values cannot be published
}

// Position returns the row's position as GTID#NUMBER, which is the format that halts and skips use.
func (i *Insert) Position() string { return i.GTID + "#" + strconv.Itoa(i.Number) }

// State says what a poison row's table contains for the row now, which decides whether the row can be published.
type State string

// The states of a row.
const (
	Corrected        State = "corrected" // the table's version has a record that Kafka can accept
	AlreadyPublished State = "sent"      // the row is corrected, and a command has already published that version
	StillPoison      State = "still_bad" // the table's version cannot be published either, or the row has no key
	Gone             State = "gone"      // the row was deleted; a newer row may have its key
)

// IsLost reports whether a row in this state has no version that can be published, so that moving past its INSERT
// discards the row.
func (s State) IsLost() bool { return s == StillPoison || s == Gone }

// Row is the INSERT of a poison row, together with what its table contained when the row was counted.
type Row struct {
	Insert

	State State  `json:"state"`
	Sum   uint64 `json:"sum,omitempty"`  // the checksum of the table's version, or 0 if there was none
	Size  int    `json:"size,omitempty"` // the size of the table's version, in bytes
	// ColumnID is the value of the row's id column, encoded by loss.ID. It is set only if the primary key is something
	// other than that column.
	ColumnID string `json:"-"`
}

// ListedID returns the id under which the relay lists the row if it is skipped.
func (r *Row) ListedID() string { return cmp.Or(r.ColumnID, r.ID) }

// Rows is a list of poison rows in commit order.
type Rows []Row

// In returns a new list of the rows that are in any of the given states.
func (rows Rows) In(states ...State) Rows {
	return slices.DeleteFunc(slices.Clone(rows), func(r Row) bool { return !slices.Contains(states, r.State) })
}

// Lost returns the rows that would be discarded if the relay moved past them. See [State.IsLost].
func (rows Rows) Lost() Rows { return rows.In(StillPoison, Gone) }

// Index returns the index of the row at a position in the format of [Insert.Position], or -1.
func (rows Rows) Index(position string) int {
	return slices.IndexFunc(rows, func(r Row) bool { return r.Position() == position })
}

// ByTable returns the ids of the rows, grouped by table and key columns, in no particular order. It omits rows that
// have no key.
func (rows Rows) ByTable() []loss.Rows {
	ids := map[poison.Name][]string{}
	for _, r := range rows {
		if r.ID != "" {
			table := poison.Name{Table: r.Table, Key: r.Key}
			ids[table] = append(ids[table], r.ID)
		}
	}

	var all []loss.Rows
	for table, list := range ids {
		named := loss.Rows{Table: table.Table, IDs: loss.NewIDs(list...)}
		if table.Key != "" {
			named.Key = loss.SplitID(table.Key)
		}
		all = append(all, named)
	}
	return all
}
