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

// The relay publishes only INSERTs, so an application that writes an event with an UPDATE loses that event. This file
// finds such updates in one transaction. The binlog reader calls Add for each updated row, Compare with the rows that
// the transaction has inserted, and Commit if the transaction commits. Each suspicious update becomes a rowlist.Entry,
// which has the row's id and one of these reasons:
//   - NewKey: the primary key has changed.
//   - Placeholder: the record of a row that this transaction has inserted has changed.
//   - PendingAgain: a marked row from an earlier transaction was set back to pending.
//   - FilledLater: the record of a recent row from an earlier transaction has changed.
//
// So the reason depends on whether the same transaction has inserted the row. For example, a transaction inserts row 7
// with the payload {} and then updates the payload. Add cannot tell that row 7 is new, so it saves the change. Compare
// finds row 7 among the inserted rows, applies the change, gets a different record, and reports a placeholder.
//
// The watch also reports early deletions; see early_deletes.go.

const (
	// maxChangeBytes is the size of the saved changes at which Add asks the reader to call Compare early.
	maxChangeBytes = 8 << 20
	// cellSize and changeSize are the approximate sizes in bytes of a cell and of a rowChange, without their values.
	cellSize   = 32
	changeSize = 160
	// maxCountsByTopic limits the merged entries that keep their topic; see addEntry. A topic's name can come from a
	// column, so the number of topics has no other limit.
	maxCountsByTopic = 32
)

// transactionWatch collects the updates and deletions of one transaction. It implements binlog.UpdateWatch. If the
// transaction does not commit, the reader drops the watch and nothing is reported.
type transactionWatch struct {
	detector      *Detector
	entries       []rowlist.Entry // the rows to report at the commit
	statementTime time.Time       // the time of the latest statement

	// These fields hold the changes that wait for Compare. A row's identity consists of its table and its key.
	changes           []*rowChange
	changesByIdentity map[string]*rowChange
	changeBytes       int // the approximate memory that the changes use
	identityBuffer    []byte

	deletions []candidateDeletion // at most one for each table
}

// rowChange combines all updates of one row in a transaction that may also have inserted the row.
type rowChange struct {
	cells []event.Cell // the new values of the changed columns; the other cells are zero, which means absent
	// entryIfOlder is the entry to report if the row turns out to have been inserted by an earlier transaction. It is nil
	// if the updates are harmless in that case.
	entryIfOlder *rowlist.Entry
}

// Add classifies the update of one row, given the row's images before and after the update. The images are valid only
// during the call, and Add may overwrite cells of after. txHasInserted is true if this transaction has already inserted
// rows into the table. Add returns true if the saved changes have grown so large that the reader should call Compare.
func (w *transactionWatch) Add(source *event.Table, before, after []event.Cell, txHasInserted bool) (full bool) {
	layout := w.detector.layoutOf(source)
	// Nothing is reported if the table's columns do not fit the rules, or if all of its rules have "on_update: ignore".
	if layout == nil || layout.ignoresUpdates {
		return false
	}

	// A new key usually means a new row. For example, MySQL can log a REPLACE as an UPDATE of the replaced row.
	if layout.changesKey(before, after) && !w.keepsIDAndRecord(layout, before, after) {
		w.addEntry(w.newEntry(layout, rowlist.NewKey, fillUnchanged(after, before)))
		return false
	}

	// Classify the update on the assumption that an earlier transaction has inserted the row. If this transaction has
	// inserted nothing into the table, that assumption is certainly true. The update may set a marked row back to pending,
	// or change the record of a recent row. If it does neither, the entry stays nil.
	var entryIfOlder *rowlist.Entry
	if layout.returnsToPending(before, after) {
		entryIfOlder = w.newEntry(layout, rowlist.PendingAgain, fillUnchanged(after, before))
	} else {
		entryIfOlder = w.filledLaterEntry(layout, before, after)
	}
	if !txHasInserted {
		w.addEntry(entryIfOlder)
		return false
	}

	// Otherwise save the change for Compare. If the row is updated several times, the first entry is kept, except that
	// PendingAgain replaces FilledLater, which is only a guess.
	c := w.changeOf(layout, before)
	if entryIfOlder != nil && (c.entryIfOlder == nil || entryIfOlder.Reason == rowlist.PendingAgain) {
		c.entryIfOlder = entryIfOlder
	}
	// A later value of a column replaces an earlier one. Any cells that fillUnchanged has copied count as unchanged.
	for i, cell := range after {
		if mayChange(before[i], cell) {
			c.cells[i] = event.Cell{Raw: bytes.Clone(cell.Raw), State: cell.State}
			w.changeBytes += len(cell.Raw)
		}
	}
	return w.changeBytes >= maxChangeBytes
}

// keepsIDAndRecord reports whether an update leaves both the column id and the row's record unchanged. If so, a change
// of the primary key is not a new event. For example, a table that is partitioned by status has the primary key (id,
// status), so marking a row changes its key.
func (w *transactionWatch) keepsIDAndRecord(layout *tableLayout, before, after []event.Cell) bool {
	return layout.idColumn >= 0 && !mayChange(before[layout.idColumn], after[layout.idColumn]) &&
		w.detector.sameRecord(layout, before, fillUnchanged(after, before))
}

// changeOf returns the saved change of the row with these cells, and adds an empty change if the row has none yet. Add
// passes the before image. So if a harmless update has changed the key, further updates of the row get a separate
// change, which does not match the row's INSERT.
func (w *transactionWatch) changeOf(layout *tableLayout, cells []event.Cell) *rowChange {
	w.identityBuffer = layout.appendIdentity(w.identityBuffer[:0], cells)
	// Cells are matched by their index, so a change that was saved for another number of columns cannot be used. It stays
	// in w.changes, and counts as the change of an older row.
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

// fillUnchanged copies the cells of the unchanged columns from before into after, and returns after. The result is a
// more complete row, because an after image may omit the columns that the update did not set.
func fillUnchanged(after, before []event.Cell) []event.Cell {
	for i := range after {
		if !mayChange(before[i], after[i]) {
			after[i] = before[i]
		}
	}
	return after
}

// Compare matches the saved changes and deletions with the rows that the transaction has inserted so far. It then drops
// the saved changes to free their memory.
//
// The reader calls Compare after the last Add, and also earlier if Add asks for it. The updates before and after an
// early call are classified separately, so a row that has both can be reported twice.
func (w *transactionWatch) Compare(inserted iter.Seq[*binlog.Row]) {
	if len(w.changes) == 0 && !w.hasUnconfirmedDeletions() {
		return
	}

	for row := range inserted {
		w.compareRow(row)
	}

	// compareRow has cleared the changes of the inserted rows, so any remaining entry belongs to an older row.
	for _, c := range w.changes {
		w.addEntry(c.entryIfOlder)
	}

	*w = transactionWatch{detector: w.detector, entries: w.entries, statementTime: w.statementTime, deletions: w.deletions}
}

// compareRow handles one inserted row. If the transaction has deleted the row, compareRow confirms that deletion as
// early. If the transaction has updated the row so that its record differs from the inserted one, compareRow reports
// the row as a placeholder.
func (w *transactionWatch) compareRow(row *binlog.Row) {
	layout := w.detector.layoutOf(row.Table)
	if layout == nil {
		return
	}

	w.identityBuffer = layout.appendIdentity(w.identityBuffer[:0], row.Cells)
	w.confirmDeletionOf(w.identityBuffer)

	c := w.changesByIdentity[string(w.identityBuffer)]
	// Stop if the row has no saved update, or if the update has another number of columns and so cannot be applied.
	if c == nil || len(c.cells) != len(row.Cells) {
		return
	}

	delete(w.changesByIdentity, string(w.identityBuffer))
	// The saved cells serve as an after image, so this applies all updates to the inserted row.
	final := fillUnchanged(c.cells, row.Cells)
	*c = rowChange{} // the row is new, so its entryIfOlder does not apply
	if !w.detector.sameRecord(layout, row.Cells, final) {
		w.addEntry(w.newEntry(layout, rowlist.Placeholder, final))
	}
}

// newEntry returns the entry that reports a row. It returns nil if the rules ignore the row or its updates.
func (w *transactionWatch) newEntry(layout *tableLayout, reason rowlist.Reason, cells []event.Cell) *rowlist.Entry {
	if !w.detector.reportsUpdatesOf(layout, cells) {
		return nil
	}

	// If the cells do not identify the row, the entry has no id and only counts the row.
	row, _ := rowid.Of(layout.name, layout.Columns, cells)
	return &rowlist.Entry{Table: layout.name, Reason: reason, Key: row.Key, ID: row.IDs.String(), Rows: 1}
}

// addEntry keeps an entry for the commit, and does nothing if entry is nil.
//
// A row list stores at most rowlist.MaxRows ids, so further entries need not be kept individually. To bound the memory
// of a large transaction, they are merged into one entry for each table, reason and topic, which counts their rows.
// These merged entries follow the first MaxRows in w.entries. Only a FilledLater entry has a topic, and it loses that
// topic once there are maxCountsByTopic merged entries.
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

// Commit reports the early deletions and the entries of the transaction with the given GTID.
func (w *transactionWatch) Commit(id gtid.GTID) {
	w.reportEarlyDeletions()
	if len(w.entries) > 0 {
		w.detector.report(id, w.entries)
	}
}
