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

// namedRows is how many rows of a partition are remembered by their ids. The checkpoint stores no more.
const namedRows = 100

// letterRow is the row of a dead letter.
type letterRow struct {
	offset    int64
	table, id string
}

// pendingRows are the rows of a partition's pending dead letters.
type pendingRows struct {
	first  []letterRow      // at most namedRows
	counts map[string]int64 // by table
	last   int64            // the highest offset
	newest time.Time
}

func (p *pendingRows) add(e *deadletter.Entry) {
	p.merge(pendingRows{
		first: []letterRow{{e.Location.Offset, e.Table, e.ID}}, counts: map[string]int64{e.Table: 1},
		last: e.Location.Offset, newest: e.Time,
	})
}

func (p *pendingRows) merge(later pendingRows) {
	if p.counts == nil {
		p.counts = map[string]int64{}
	}
	for table, n := range later.counts {
		p.counts[table] += n
	}
	p.first = append(p.first, later.first[:min(len(later.first), namedRows-len(p.first))]...)
	p.last = max(p.last, later.last)
	if later.newest.After(p.newest) {
		p.newest = later.newest
	}
}

// mayHave is false for a dead letter that came after them all. A re-created topic uses their offsets again.
func (p *pendingRows) mayHave(e *deadletter.Entry) bool {
	return e.Location.Offset <= p.last && !e.Time.After(p.newest)
}

// mayInclude reports whether a row is named, or its table has more dead letters than are named.
func (p *pendingRows) mayInclude(table, id string) bool {
	unnamed := p.counts[table]
	for _, row := range p.first {
		if row.table != table {
			continue
		}
		if row.id == id {
			return true
		}
		unnamed--
	}
	return unnamed > 0
}

// without returns the rows that are not among those that are left.
func (p *pendingRows) without(left pendingRows) (gone []rowlist.Entry) {
	unnamed := maps.Clone(p.counts)
	for _, row := range p.first {
		if unnamed[row.table] <= left.counts[row.table] || slices.Contains(left.first, row) {
			continue
		}
		if row.id != "" && utf8.ValidString(row.id) {
			gone = append(gone, rowlist.Entry{Table: row.table, Reason: reasonExpired, ID: loss.ID(row.id), Rows: 1})
			unnamed[row.table]--
		}
	}
	for _, table := range slices.Sorted(maps.Keys(unnamed)) {
		if n := unnamed[table] - left.counts[table]; n > 0 {
			gone = append(gone, rowlist.Entry{Table: table, Reason: reasonExpired, Rows: n})
		}
	}
	return gone
}

// OnExpired sets the function that gets the rows of dead letters which Kafka deletes while they are pending. Only those
// that this call of Run has counted are noticed. note must not block.
func (b *Backlog) OnExpired(note func(...rowlist.Entry)) { b.expired.Store(&note) }

func (b *Backlog) reportExpired(rows []rowlist.Entry) {
	if note := b.expired.Load(); note != nil && len(rows) > 0 {
		(*note)(rows...)
	}
}
