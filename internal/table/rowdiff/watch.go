package rowdiff

import (
	"bytes"
	"iter"
	"slices"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/problem/rowlist"
	"outbox-relay/internal/table/rowid"
)

const (
	// maxChanges bounds the changes that wait for a comparison, in bytes.
	maxChanges = 8 << 20
	// cellSize and changeSize are their approximate overheads.
	cellSize   = 32
	changeSize = 160
	// maxCountsByTopic bounds the counts of findings, since topics can come from rows.
	maxCountsByTopic = 32
)

// watch implements binlog.UpdateWatch.
type watch struct {
	d     *Detector
	found []rowlist.Finding
	now   time.Time // of the latest statement

	changes    []*change
	byIdentity map[string]*change
	size       int
	identity   []byte

	deletions []deletion // at most one for each table
}

// change is what a transaction has done to a row that it may have inserted.
type change struct {
	cells []event.Cell // the new values; the others are absent
	// ifOlder applies if the row turns out to be from an earlier transaction. It may be nil.
	ifOlder *rowlist.Finding
}

func (w *watch) Add(source *event.Table, before, after []event.Cell, inserts bool) (full bool) {
	t := w.d.tableOf(source)
	if t == nil || t.silent {
		return false
	}
	if t.changesKey(before, after) && !w.onlyMoves(t, before, after) {
		w.note(w.finding(t, rowlist.NewKey, complete(after, before)))
		return false
	}
	var ifOlder *rowlist.Finding
	if t.returnsToPending(before, after) {
		ifOlder = w.finding(t, rowlist.PendingAgain, complete(after, before))
	} else {
		ifOlder = w.filledLater(t, before, after)
	}
	if !inserts {
		w.note(ifOlder)
		return false
	}
	c := w.changeOf(t, before)
	if ifOlder != nil && (c.ifOlder == nil || ifOlder.Reason == rowlist.PendingAgain) {
		c.ifOlder = ifOlder
	}
	for i, cell := range after {
		if mayChange(before[i], cell) {
			c.cells[i] = event.Cell{Raw: bytes.Clone(cell.Raw), State: cell.State}
			w.size += len(cell.Raw)
		}
	}
	return w.size >= maxChanges
}

// onlyMoves reports whether a row keeps its id and its record under a new key. A mark does that in a table that is
// partitioned by status.
func (w *watch) onlyMoves(t *table, before, after []event.Cell) bool {
	return t.id >= 0 && !mayChange(before[t.id], after[t.id]) && w.d.sameRecord(t, before, complete(after, before))
}

func (w *watch) changeOf(t *table, cells []event.Cell) *change {
	w.identity = t.appendIdentity(w.identity[:0], cells)
	if c := w.byIdentity[string(w.identity)]; c != nil && len(c.cells) == len(cells) {
		return c
	}
	if w.byIdentity == nil {
		w.byIdentity = map[string]*change{}
	}
	c := &change{cells: make([]event.Cell, len(cells))}
	w.byIdentity[string(w.identity)] = c
	w.changes = append(w.changes, c)
	w.size += changeSize + len(w.identity) + cellSize*len(cells)
	return c
}

// complete gives after the cells of before that the update has left alone, and returns it.
func complete(after, before []event.Cell) []event.Cell {
	for i := range after {
		if !mayChange(before[i], after[i]) {
			after[i] = before[i]
		}
	}
	return after
}

func (w *watch) Compare(inserted iter.Seq[*binlog.Row]) {
	if len(w.changes) == 0 && !w.awaitsInserts() {
		return
	}
	for row := range inserted {
		w.compareRow(row)
	}
	for _, c := range w.changes {
		w.note(c.ifOlder)
	}
	*w = watch{d: w.d, found: w.found, now: w.now, deletions: w.deletions}
}

func (w *watch) compareRow(row *binlog.Row) {
	t := w.d.tableOf(row.Table)
	if t == nil {
		return
	}
	w.identity = t.appendIdentity(w.identity[:0], row.Cells)
	w.noteInserted(w.identity)
	c := w.byIdentity[string(w.identity)]
	if c == nil || len(c.cells) != len(row.Cells) {
		return
	}
	delete(w.byIdentity, string(w.identity))
	final := complete(c.cells, row.Cells)
	*c = change{}
	if !w.d.sameRecord(t, row.Cells, final) {
		w.note(w.finding(t, rowlist.Placeholder, final))
	}
}

// finding returns nil if the rules ignore the row or its updates.
func (w *watch) finding(t *table, reason rowlist.Reason, cells []event.Cell) *rowlist.Finding {
	if !w.d.wanted(t, cells) {
		return nil
	}
	row, _ := rowid.Of(t.name, t.Columns, cells)
	return &rowlist.Finding{Table: t.name, Reason: reason, Key: row.Key, ID: row.IDs.String(), Rows: 1}
}

// note keeps a finding, unless it is nil. Findings that no list could hold are merged, to bound the memory.
func (w *watch) note(f *rowlist.Finding) {
	if f == nil {
		return
	}
	if len(w.found) >= rowlist.MaxRows {
		counts := w.found[rowlist.MaxRows:]
		if len(counts) >= maxCountsByTopic {
			f.Topic = ""
		}
		i := slices.IndexFunc(counts, func(c rowlist.Finding) bool {
			return c.Table == f.Table && c.Reason == f.Reason && c.Topic == f.Topic
		})
		if i >= 0 {
			counts[i].Merge(f)
			return
		}
	}
	w.found = append(w.found, *f)
}

func (w *watch) Commit(id gtid.GTID) {
	w.reportDeletions()
	if len(w.found) > 0 {
		w.d.report(id, w.found)
	}
}
