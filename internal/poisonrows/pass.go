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

// Version is what a table has now under the key of a rejected row.
type Version struct {
	// Sum is a checksum of the row's values, or 0 if there is no row.
	Sum uint64
	// Record has yet to be framed. It is nil unless the row is corrected, and as it was counted.
	Record *router.Record
}

// Read returns the version of each row. It blocks for the network.
type Read func(context.Context, Rows) ([]Version, error)

// ErrChanged means that the operator has not seen a row as it is now.
var ErrChanged = errors.New("the row has changed since it was counted")

// Pass applies a permit to the rows that a relay reads. One goroutine uses it.
type Pass struct {
	rows      Rows
	indexes   map[Insert]int
	oversized map[RowPosition]bool
	read      Read

	first    int       // the index of versions[0]
	versions []Version // of the next rows
}

// NewPass reads nothing yet.
func NewPass(permit *Permit, read Read) *Pass {
	p := &Pass{rows: permit.Rows, indexes: map[Insert]int{}, oversized: map[RowPosition]bool{}, read: read}
	for i, r := range permit.Rows {
		p.indexes[r.Insert] = i
		if r.Reason == TooLarge {
			p.oversized[RowPosition{r.GTID, r.Number}] = true
		}
	}
	return p
}

// IsOversized reports whether a row of a transaction was counted as TooLarge. It allocates nothing.
func (p *Pass) IsOversized(gtid []byte, number int) bool {
	return p.oversized[RowPosition{string(gtid), number}]
}

// Take returns the state in which the permit has an INSERT, or "" if the relay must halt at it. For a corrected row it
// also returns the record to publish, which the caller then owns.
func (p *Pass) Take(ctx context.Context, insert Insert) (State, *router.Record, error) {
	i, permitted := p.indexes[insert]
	if !permitted {
		return "", nil, nil
	}

	if i < p.first || i >= p.first+len(p.versions) {
		versions, err := p.read(ctx, batchOf(p.rows[i:]))
		if err != nil {
			return "", nil, err
		}
		p.first, p.versions = i, versions
	}
	row, now := &p.rows[i], p.versions[i-p.first]
	p.first, p.versions = i+1, p.versions[i+1-p.first:] // each is used once, because framing changes it

	unroutable := row.State == Corrected && now.Record == nil
	if now.Sum != row.Sum || unroutable {
		return "", nil, ErrChanged
	}
	return row.State, now.Record, nil
}

// IsLast reports whether the permit has no row after an INSERT.
func (p *Pass) IsLast(insert Insert) bool { return insert == p.rows[len(p.rows)-1].Insert }

func batchOf(rows Rows) Rows {
	size := 0
	for i, r := range rows {
		size += r.Size
		if size >= batchBytes || i+1 == BatchRows {
			return rows[:i+1]
		}
	}
	return rows
}
