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

// This file detects pending dead letters that Kafka deletes, usually because of the topic's retention. Such a dead
// letter was the only sign that its row is unpublished, so the problem would otherwise disappear as if it were
// resolved.
//
// The Backlog therefore remembers their rows for each partition. If it reads a partition again and rows are missing
// although no command has resolved them, it passes them to the OnExpired callback, and the relay lists them as skipped.
// For example, if one count finds the rows 7, 8 and 9 of a table and the next finds only row 9, then the rows 7 and 8
// are reported.

// reasonExpired is the reason with which the row of an expired dead letter is listed as skipped.
const reasonExpired = "dead_letter_expired"

// maxListedRows is how many rows of a partition are remembered by id, because the checkpoint would not store more ids.
// Further rows are only counted.
const maxListedRows = 100

// deadLetterRow identifies the outbox row of the dead letter at an offset.
type deadLetterRow struct {
	offset    int64
	table, id string
}

// pendingRows describes the outbox rows of a partition's pending dead letters.
type pendingRows struct {
	listed       []deadLetterRow  // the first maxListedRows rows
	countByTable map[string]int64 // counts all rows, including the listed ones
	lastOffset   int64            // the highest offset of the dead letters
	newest       time.Time        // the latest timestamp of the dead letters
}

func (p *pendingRows) add(e *deadletter.Entry) {
	p.merge(pendingRows{
		listed: []deadLetterRow{{e.Location.Offset, e.Table, e.ID}}, countByTable: map[string]int64{e.Table: 1},
		lastOffset: e.Location.Offset, newest: e.Time,
	})
}

// merge adds the rows of dead letters that come later in the partition.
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

// mayHaveCounted reports whether p may already include a dead letter. It returns false if the dead letter is newer than
// all of those in p. It compares the timestamp as well as the offset, because a re-created topic reuses offsets.
//
// The Backlog passes only such dead letters to expiredRows as remaining. Rows beyond maxListedRows are only counted, so
// a new dead letter could otherwise hide an expired one.
func (p *pendingRows) mayHaveCounted(e *deadletter.Entry) bool {
	return e.Location.Offset <= p.lastOffset && !e.Time.After(p.newest)
}

// mayIncludeRow reports whether p may include a row. That is the case if the row is listed, or if its table has rows
// that are counted but not listed.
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

// expiredRows returns the rows that are in p but not in remaining, which describes the dead letters that still exist.
// It returns one entry for each such row whose id is known, and one entry for each table with the number of other rows.
func (p *pendingRows) expiredRows(remaining pendingRows) (expired []rowlist.Entry) {
	unlisted := maps.Clone(p.countByTable) // by table, the rows that are not yet in the result
	for _, row := range p.listed {
		// Skip the row if all missing rows of its table are already in the result, or if its dead letter still exists.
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

// OnExpired sets the function that receives the rows of pending dead letters which Kafka has deleted. Only dead letters
// that the current call of Run has counted can be detected. callback must not block.
func (b *Backlog) OnExpired(callback func(...rowlist.Entry)) { b.onExpired.Store(&callback) }

func (b *Backlog) reportExpired(rows []rowlist.Entry) {
	if callback := b.onExpired.Load(); callback != nil && len(rows) > 0 {
		(*callback)(rows...)
	}
}
