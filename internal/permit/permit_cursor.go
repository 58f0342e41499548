package permit

import (
	"context"
	"errors"

	"outbox-relay/internal/poison"
	"outbox-relay/router"
)

// This file applies a permit while the binlog is being read. The relay's pump calls ConsumeRow for each poison row, and
// replay uses the cursor in the same way. A permit contains no row values, so the cursor reads the listed rows from
// their tables, in batches to save round trips.
//
// A row may have changed since fix counted it and showed it to the operator. For example, a row that was to be
// discarded may have been corrected since. The cursor therefore compares each row's checksum with the checksum in the
// permit, and returns ErrRowChanged if they differ. The relay then halts, and fix counts again.

// These constants limit one read of the tables. A batch ends after BatchRows rows, or with the row that brings its
// total size to batchBytes.
const (
	BatchRows  = 500
	batchBytes = 4 << 20
)

// TableVersion describes the row that a table has now under the primary key of a poison row.
type TableVersion struct {
	// Sum is a checksum of the row's values, or 0 if the table has no such row.
	Sum uint64
	// Record is the row's record, which is not yet encoded with a schema. It is nil unless the row was counted as
	// Corrected and has not changed since.
	Record *router.Record
}

// VersionReader returns the TableVersion of each of the rows, in the same order. It blocks while it queries MySQL.
type VersionReader func(context.Context, Rows) ([]TableVersion, error)

// ErrRowChanged means that a row differs from the version that was counted, so the permit does not apply to it.
var ErrRowChanged = errors.New("the row has changed since it was counted")

// Cursor applies a permit to the rows that a relay reads. It is not safe for concurrent use.
type Cursor struct {
	rows         Rows                 // the permit's rows, in commit order
	indexes      map[Insert]int       // the index of each INSERT in rows
	oversized    map[RowPosition]bool // the rows whose reason is poison.TooLarge
	readVersions VersionReader

	firstIndex int            // the index in rows to which versions[0] belongs
	versions   []TableVersion // the part of the last batch that is not consumed yet
}

// NewCursor returns a cursor for a permit. It does not call read until a row is consumed.
func NewCursor(permit *Permit, read VersionReader) *Cursor {
	c := &Cursor{rows: permit.Rows, indexes: map[Insert]int{}, oversized: map[RowPosition]bool{}, readVersions: read}
	for i, r := range permit.Rows {
		c.indexes[r.Insert] = i
		if r.Reason == poison.TooLarge {
			c.oversized[RowPosition{r.GTID, r.Number}] = true
		}
	}
	return c
}

// IsOversized reports whether the permit lists a row as too large for its topic. The rules accept such a row, so its
// position is the only way to recognize it before Kafka refuses it. The pump calls IsOversized for every valid row, so
// it must not allocate.
func (c *Cursor) IsOversized(gtid []byte, number int) bool {
	return c.oversized[RowPosition{string(gtid), number}]
}

// ConsumeRow looks up an INSERT in the permit, and returns the state of its row. For a row in the state Corrected, it
// also returns the record to publish, which the caller then owns. The state is "" if the permit does not list the
// INSERT or if there is an error, and the relay must then halt at the row.
func (c *Cursor) ConsumeRow(ctx context.Context, insert Insert) (State, *router.Record, error) {
	i, permitted := c.indexes[insert]
	if !permitted {
		return "", nil, nil
	}

	// Unless the row's version has been read already, read a batch that starts at this row.
	if i < c.firstIndex || i >= c.firstIndex+len(c.versions) {
		versions, err := c.readVersions(ctx, firstBatch(c.rows[i:]))
		if err != nil {
			return "", nil, err
		}
		c.firstIndex, c.versions = i, versions
	}

	// Remove the version from the batch. The caller modifies the record when it encodes it with a schema, so the same
	// record must not be returned twice.
	row, current := &c.rows[i], c.versions[i-c.firstIndex]
	c.firstIndex, c.versions = i+1, c.versions[i+1-c.firstIndex:]

	// row.Sum is the checksum that fix has counted, and current.Sum is that of the table's row now. Both are 0 for a row
	// that was gone and still is. A corrected row that is unchanged can still have no record, if the reader's rules reject
	// it.
	unroutable := row.State == Corrected && current.Record == nil
	if current.Sum != row.Sum || unroutable {
		return "", nil, ErrRowChanged
	}
	return row.State, current.Record, nil
}

// IsLast reports whether insert is the permit's last row, after which the cursor is no longer needed.
func (c *Cursor) IsLast(insert Insert) bool { return insert == c.rows[len(c.rows)-1].Insert }

// firstBatch returns the leading rows that fit into one read of the tables.
func firstBatch(rows Rows) Rows {
	size := 0
	for i, r := range rows {
		size += r.Size
		if size >= batchBytes || i+1 == BatchRows {
			return rows[:i+1]
		}
	}
	return rows
}
