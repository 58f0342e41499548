package poisonrows

import (
	"context"
	"errors"

	"outbox-relay/router"
)

// One read of the tables has at most BatchRows rows, and ends with the row that reaches batchBytes.
const (
	BatchRows  = 500
	batchBytes = 4 << 20
)

// TableVersion is what a table has now under the key of a rejected row.
type TableVersion struct {
	// Sum is a checksum of the row's values, or 0 if there is no row.
	Sum uint64
	// Record has yet to be framed. It is nil unless the row is corrected, and as it was counted.
	Record *router.Record
}

// VersionReader returns the version of each row. It blocks for the network.
type VersionReader func(context.Context, Rows) ([]TableVersion, error)

// ErrRowChanged means that the operator has not seen a row as it is now.
var ErrRowChanged = errors.New("the row has changed since it was counted")

// PermitCursor applies a permit to the rows that a relay reads. One goroutine uses it.
type PermitCursor struct {
	rows         Rows
	indexes      map[Insert]int
	oversized    map[RowPosition]bool
	readVersions VersionReader

	firstIndex int            // the index of versions[0]
	versions   []TableVersion // of the next rows
}

// NewPermitCursor reads nothing yet.
func NewPermitCursor(permit *Permit, read VersionReader) *PermitCursor {
	c := &PermitCursor{rows: permit.Rows, indexes: map[Insert]int{}, oversized: map[RowPosition]bool{}, readVersions: read}
	for i, r := range permit.Rows {
		c.indexes[r.Insert] = i
		if r.Reason == TooLarge {
			c.oversized[RowPosition{r.GTID, r.Number}] = true
		}
	}
	return c
}

// IsOversized reports whether a row of a transaction was counted as TooLarge. It allocates nothing.
func (c *PermitCursor) IsOversized(gtid []byte, number int) bool {
	return c.oversized[RowPosition{string(gtid), number}]
}

// ConsumeRow returns the state in which the permit has an INSERT, or "" if the relay must halt at it. For a corrected row it
// also returns the record to publish, which the caller then owns.
func (c *PermitCursor) ConsumeRow(ctx context.Context, insert Insert) (State, *router.Record, error) {
	i, permitted := c.indexes[insert]
	if !permitted {
		return "", nil, nil
	}

	if i < c.firstIndex || i >= c.firstIndex+len(c.versions) {
		versions, err := c.readVersions(ctx, firstBatch(c.rows[i:]))
		if err != nil {
			return "", nil, err
		}
		c.firstIndex, c.versions = i, versions
	}
	row, current := &c.rows[i], c.versions[i-c.firstIndex]
	c.firstIndex, c.versions = i+1, c.versions[i+1-c.firstIndex:] // each is used once, because framing changes it

	unroutable := row.State == Corrected && current.Record == nil
	if current.Sum != row.Sum || unroutable {
		return "", nil, ErrRowChanged
	}
	return row.State, current.Record, nil
}

// IsLast reports whether the permit has no row after an INSERT.
func (c *PermitCursor) IsLast(insert Insert) bool { return insert == c.rows[len(c.rows)-1].Insert }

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
