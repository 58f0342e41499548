package rowdiff

import (
	"bytes"
	"slices"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/router"
)

// This file notices a table whose rows are deleted without regard to the relay. After a purge of the binlog, a gap in
// the ids of such a table may be a lost row.

// candidateDeletion is a deleted row that counts if its transaction commits.
type candidateDeletion struct {
	table *tableLayout
	// awaitedInsert is set if it counts only once the row turns out to be from the same transaction.
	awaitedInsert []byte
}

// isConfirmed reports whether the row is known to have been deleted early.
func (d candidateDeletion) isConfirmed() bool { return d.awaitedInsert == nil }

// WantsDeletes reports whether Delete should receive the rows of an event. inserts is as in Add.
func (w *transactionWatch) WantsDeletes(source *event.Table, txHasInserted bool) bool {
	t := w.detector.layoutOf(source)
	if w.detector.OnEarlyDelete == nil || t == nil {
		return false
	}

	mayBeEarly := txHasInserted || t.marksRows
	return mayBeEarly && w.statementTime.Sub(t.lastEarlyDelete) >= loss.EarlyDeleteInterval
}

// Delete receives a deleted row. The relay's own retention deletes only marked rows, and inserts nothing.
func (w *transactionWatch) Delete(source *event.Table, cells []event.Cell, txHasInserted bool) {
	t := w.detector.layoutOf(source)
	wasPending := t.marksRows && t.isPending(cells)
	if mayBeEarly := wasPending || txHasInserted; !mayBeEarly {
		return
	}

	i := slices.IndexFunc(w.deletions, func(d candidateDeletion) bool { return d.table == t })
	alreadyConfirmed := i >= 0 && w.deletions[i].isConfirmed()
	if alreadyConfirmed || w.detector.rulesIgnoreRow(t, cells) {
		return
	}

	if i < 0 {
		i = len(w.deletions)
		w.deletions = append(w.deletions, candidateDeletion{table: t})
	}
	if d := &w.deletions[i]; wasPending {
		d.awaitedInsert = nil
	} else { // the last one is enough, since a statement deletes the newest rows last
		d.awaitedInsert = t.appendIdentity(d.awaitedInsert[:0], cells)
	}
}

// hasUnconfirmedDeletions reports whether a deletion depends on the rows that the transaction has inserted.
func (w *transactionWatch) hasUnconfirmedDeletions() bool {
	return slices.ContainsFunc(w.deletions, func(d candidateDeletion) bool { return !d.isConfirmed() })
}

// confirmDeletionOf takes the identity of an inserted row.
func (w *transactionWatch) confirmDeletionOf(identity []byte) {
	for i := range w.deletions {
		if bytes.Equal(w.deletions[i].awaitedInsert, identity) {
			w.deletions[i].awaitedInsert = nil
		}
	}
}

func (w *transactionWatch) reportEarlyDeletions() {
	for _, d := range w.deletions {
		if d.isConfirmed() {
			d.table.lastEarlyDelete = w.statementTime
			w.detector.OnEarlyDelete(d.table.name, w.statementTime)
		}
	}
}

func (d *Detector) rulesIgnoreRow(t *tableLayout, cells []event.Cell) bool {
	defer d.finalRecord.Release()
	outcome, _ := d.routes.Route(t.binding, cells, router.Meta{}, 0, &d.finalRecord)
	return outcome == router.Ignored
}

func (t *tableLayout) isPending(cells []event.Cell) bool {
	if t.publishedAtColumn >= 0 {
		return cells[t.publishedAtColumn].State == event.CellNull
	}
	return t.statusColumn >= 0 && t.hasStatus(cells, t.statusValues.Pending)
}
