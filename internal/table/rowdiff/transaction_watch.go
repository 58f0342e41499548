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
	// maxChangeBytes bounds the changes that wait for a comparison, in bytes.
	maxChangeBytes = 8 << 20
	// cellSize and changeSize are their approximate overheads.
	cellSize   = 32
	changeSize = 160
	// maxCountsByTopic bounds the counts of findings, since topics can come from rows.
	maxCountsByTopic = 32
)

// transactionWatch implements binlog.UpdateWatch.
type transactionWatch struct {
	detector      *Detector
	entries       []rowlist.Entry
	statementTime time.Time // of the latest statement

	changes           []*rowChange
	changesByIdentity map[string]*rowChange
	changeBytes       int
	identityBuffer    []byte

	deletions []candidateDeletion // at most one for each table
}

// rowChange is what a transaction has done to a row that it may have inserted.
type rowChange struct {
	cells []event.Cell // the new values; the others are absent
	// entryIfOlder applies if the row turns out to be from an earlier transaction. It may be nil.
	entryIfOlder *rowlist.Entry
}

func (w *transactionWatch) Add(source *event.Table, before, after []event.Cell, txHasInserted bool) (full bool) {
	t := w.detector.layoutOf(source)
	if t == nil || t.ignoresUpdates {
		return false
	}
	if t.changesKey(before, after) && !w.keepsIDAndRecord(t, before, after) {
		w.addEntry(w.newEntry(t, rowlist.NewKey, fillUnchanged(after, before)))
		return false
	}
	var entryIfOlder *rowlist.Entry
	if t.returnsToPending(before, after) {
		entryIfOlder = w.newEntry(t, rowlist.PendingAgain, fillUnchanged(after, before))
	} else {
		entryIfOlder = w.filledLaterEntry(t, before, after)
	}
	if !txHasInserted {
		w.addEntry(entryIfOlder)
		return false
	}
	c := w.changeOf(t, before)
	if entryIfOlder != nil && (c.entryIfOlder == nil || entryIfOlder.Reason == rowlist.PendingAgain) {
		c.entryIfOlder = entryIfOlder
	}
	for i, cell := range after {
		if mayChange(before[i], cell) {
			c.cells[i] = event.Cell{Raw: bytes.Clone(cell.Raw), State: cell.State}
			w.changeBytes += len(cell.Raw)
		}
	}
	return w.changeBytes >= maxChangeBytes
}

// keepsIDAndRecord reports whether a row keeps its id and its record under a new key. A mark does that in a table that is
// partitioned by status.
func (w *transactionWatch) keepsIDAndRecord(t *tableLayout, before, after []event.Cell) bool {
	return t.idColumn >= 0 && !mayChange(before[t.idColumn], after[t.idColumn]) && w.detector.sameRecord(t, before, fillUnchanged(after, before))
}

func (w *transactionWatch) changeOf(t *tableLayout, cells []event.Cell) *rowChange {
	w.identityBuffer = t.appendIdentity(w.identityBuffer[:0], cells)
	if c := w.changesByIdentity[string(w.identityBuffer)]; c != nil && len(c.cells) == len(cells) {
		return c
	}
	if w.changesByIdentity == nil {
		w.changesByIdentity = map[string]*rowChange{}
	}
	c := &rowChange{cells: make([]event.Cell, len(cells))}
	w.changesByIdentity[string(w.identityBuffer)] = c
	w.changes = append(w.changes, c)
	w.changeBytes += changeSize + len(w.identityBuffer) + cellSize*len(cells)
	return c
}

// fillUnchanged gives after the cells of before that the update has left alone, and returns it.
func fillUnchanged(after, before []event.Cell) []event.Cell {
	for i := range after {
		if !mayChange(before[i], after[i]) {
			after[i] = before[i]
		}
	}
	return after
}

func (w *transactionWatch) Compare(inserted iter.Seq[*binlog.Row]) {
	if len(w.changes) == 0 && !w.hasUnconfirmedDeletions() {
		return
	}
	for row := range inserted {
		w.compareRow(row)
	}
	for _, c := range w.changes {
		w.addEntry(c.entryIfOlder)
	}
	*w = transactionWatch{detector: w.detector, entries: w.entries, statementTime: w.statementTime, deletions: w.deletions}
}

func (w *transactionWatch) compareRow(row *binlog.Row) {
	t := w.detector.layoutOf(row.Table)
	if t == nil {
		return
	}
	w.identityBuffer = t.appendIdentity(w.identityBuffer[:0], row.Cells)
	w.confirmDeletionOf(w.identityBuffer)
	c := w.changesByIdentity[string(w.identityBuffer)]
	if c == nil || len(c.cells) != len(row.Cells) {
		return
	}
	delete(w.changesByIdentity, string(w.identityBuffer))
	final := fillUnchanged(c.cells, row.Cells)
	*c = rowChange{}
	if !w.detector.sameRecord(t, row.Cells, final) {
		w.addEntry(w.newEntry(t, rowlist.Placeholder, final))
	}
}

// newEntry returns nil if the rules ignore the row or its updates.
func (w *transactionWatch) newEntry(t *tableLayout, reason rowlist.Reason, cells []event.Cell) *rowlist.Entry {
	if !w.detector.reportsUpdatesOf(t, cells) {
		return nil
	}
	row, _ := rowid.Of(t.name, t.Columns, cells)
	return &rowlist.Entry{Table: t.name, Reason: reason, Key: row.Key, ID: row.IDs.String(), Rows: 1}
}

// addEntry keeps a finding, unless it is nil. Findings that no list could hold are merged, to bound the memory.
func (w *transactionWatch) addEntry(entry *rowlist.Entry) {
	if entry == nil {
		return
	}
	if len(w.entries) >= rowlist.MaxRows {
		counts := w.entries[rowlist.MaxRows:]
		if len(counts) >= maxCountsByTopic {
			entry.Topic = ""
		}
		i := slices.IndexFunc(counts, func(c rowlist.Entry) bool {
			return c.Table == entry.Table && c.Reason == entry.Reason && c.Topic == entry.Topic
		})
		if i >= 0 {
			counts[i].Merge(entry)
			return
		}
	}
	w.entries = append(w.entries, *entry)
}

func (w *transactionWatch) Commit(id gtid.GTID) {
	w.reportEarlyDeletions()
	if len(w.entries) > 0 {
		w.detector.report(id, w.entries)
	}
}
