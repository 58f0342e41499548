package backlog

import (
	"maps"
	"slices"
	"time"
	"unicode/utf8"

	"outbox-relay/internal/deadletter"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/problem/rowlist"
)

// This file notices the pending dead letters that Kafka deletes. Nothing else says that their rows are unpublished.

// reasonExpired is why such a row is listed as skipped.
const reasonExpired = "dead_letter_expired"

// maxListedRows is how many rows of a partition are remembered by their ids. The checkpoint stores no more.
const maxListedRows = 100

// deadLetterRow is the row of a dead letter.
type deadLetterRow struct {
	offset    int64
	table, id string
}

// pendingRows are the rows of a partition's pending dead letters.
type pendingRows struct {
	listed       []deadLetterRow  // at most maxListedRows
	countByTable map[string]int64 // by table
	lastOffset   int64            // the highest offset
	newest       time.Time
}

func (p *pendingRows) add(e *deadletter.Entry) {
	p.merge(pendingRows{
		listed: []deadLetterRow{{e.Location.Offset, e.Table, e.ID}}, countByTable: map[string]int64{e.Table: 1},
		lastOffset: e.Location.Offset, newest: e.Time,
	})
}

func (p *pendingRows) merge(later pendingRows) {
	if p.countByTable == nil {
		p.countByTable = map[string]int64{}
	}
	for table, n := range later.countByTable {
		p.countByTable[table] += n
	}
	p.listed = append(p.listed, later.listed[:min(len(later.listed), maxListedRows-len(p.listed))]...)
	p.lastOffset = max(p.lastOffset, later.lastOffset)
	if later.newest.After(p.newest) {
		p.newest = later.newest
	}
}

// mayHaveCounted is false for a dead letter that came after them all. A re-created topic uses their offsets again.
func (p *pendingRows) mayHaveCounted(e *deadletter.Entry) bool {
	return e.Location.Offset <= p.lastOffset && !e.Time.After(p.newest)
}

// mayIncludeRow reports whether a row is named, or its table has more dead letters than are named.
func (p *pendingRows) mayIncludeRow(table, id string) bool {
	unlisted := p.countByTable[table]
	for _, row := range p.listed {
		if row.table != table {
			continue
		}
		if row.id == id {
			return true
		}
		unlisted--
	}
	return unlisted > 0
}

// expiredRows returns the rows that are not among those that are left.
func (p *pendingRows) expiredRows(remaining pendingRows) (expired []rowlist.Entry) {
	unlisted := maps.Clone(p.countByTable)
	for _, row := range p.listed {
		if unlisted[row.table] <= remaining.countByTable[row.table] || slices.Contains(remaining.listed, row) {
			continue
		}
		if row.id != "" && utf8.ValidString(row.id) {
			expired = append(expired, rowlist.Entry{Table: row.table, Reason: reasonExpired, ID: loss.ID(row.id), Rows: 1})
			unlisted[row.table]--
		}
	}
	for _, table := range slices.Sorted(maps.Keys(unlisted)) {
		if n := unlisted[table] - remaining.countByTable[table]; n > 0 {
			expired = append(expired, rowlist.Entry{Table: table, Reason: reasonExpired, Rows: n})
		}
	}
	return expired
}

// OnExpired sets the function that gets the rows of dead letters which Kafka deletes while they are pending. Only those
// that this call of Run has counted are noticed. note must not block.
func (b *Backlog) OnExpired(callback func(...rowlist.Entry)) { b.onExpired.Store(&callback) }

func (b *Backlog) reportExpired(rows []rowlist.Entry) {
	if callback := b.onExpired.Load(); callback != nil && len(rows) > 0 {
		(*callback)(rows...)
	}
}
