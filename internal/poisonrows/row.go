// Package poisonrows decides what becomes of the INSERTs that cannot be published, when one command ends all their
// halts. It does no I/O. DESIGN.md has the rules.
package poisonrows

import (
	"cmp"
	"slices"
	"strconv"

	"outbox-relay/binlog"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/table/rowid"
	"outbox-relay/router"
)

// Name finds a row in its table.
type Name struct {
	Table string `json:"table"`
	// Key has the columns of the primary key, as a loss.ID. It is empty for the column id.
	Key string `json:"key,omitempty"`
	// ID has their values. It is empty if the row has no key.
	ID string `json:"id,omitempty"`
}

// NameOf returns the name of an inserted row.
func NameOf(row *binlog.Row) Name {
	name := Name{Table: router.TableName{Schema: row.Table.Schema, Name: row.Table.Name}.String()}
	if named, ok := rowid.Of(name.Table, row.Table.Columns, row.Cells); ok {
		name.Key, name.ID = loss.ID(named.Key...), named.IDs.String()
	}
	return name
}

// The reasons of the counted rows that the rules accept.
const (
	TooLarge router.Reason = "too_large" // for its topic, as in a halt
	Stalled  router.Reason = "stalled"   // it waits for its topic
)

// RowPosition locates a row in the binlog. It is comparable, so it can be the key of a map.
type RowPosition struct {
	GTID   string
	Number int // of the row within its transaction
}

// Insert identifies a rejected row in the binlog.
type Insert struct {
	Name

	GTID   string `json:"gtid"`
	Number int    `json:"number"`
	// CommitMicros tells transactions apart that have the same GTID, as after a failover that has lost one.
	CommitMicros int64         `json:"commit_micros"`
	Reason       router.Reason `json:"reason"`
}

// Position returns the row's position, as a halt has it.
func (i *Insert) Position() string { return i.GTID + "#" + strconv.Itoa(i.Number) }

// State is what has become of a rejected row in its table.
type State string

// The states of a row.
const (
	Corrected        State = "corrected" // the table's version has a record that Kafka can take
	AlreadyPublished State = "sent"      // likewise, and a command has already published that
	StillPoison      State = "still_bad" // it has none, or the row has no key
	Gone             State = "gone"      // the row is deleted; a newer one may have its key
)

// IsLost reports whether passing such a row gives it up.
func (s State) IsLost() bool { return s == StillPoison || s == Gone }

// Row is a rejected INSERT, with what its table had when it was counted.
type Row struct {
	Insert

	State State  `json:"state"`
	Sum   uint64 `json:"sum,omitempty"`  // see Version
	Size  int    `json:"size,omitempty"` // of the table's version, in bytes
	// ColumnID is the value of the row's id column, as a loss.ID. It differs from ID if the primary key is another.
	ColumnID string `json:"-"`
}

// ListedID returns the id under which the relay lists the row if it is skipped.
func (r *Row) ListedID() string { return cmp.Or(r.ColumnID, r.ID) }

// Rows are in commit order.
type Rows []Row

// In returns the rows that have one of some states.
func (rows Rows) In(states ...State) Rows {
	return slices.DeleteFunc(slices.Clone(rows), func(r Row) bool { return !slices.Contains(states, r.State) })
}

// Lost returns the rows that passing gives up.
func (rows Rows) Lost() Rows { return rows.In(StillPoison, Gone) }

// Index returns the index of the row at a position, or -1.
func (rows Rows) Index(position string) int {
	return slices.IndexFunc(rows, func(r Row) bool { return r.Position() == position })
}

// ByTable returns the ids of the rows that have one.
func (rows Rows) ByTable() []loss.Rows {
	ids := map[Name][]string{}
	for _, r := range rows {
		if r.ID != "" {
			table := Name{Table: r.Table, Key: r.Key}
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
