package rowdiff

import (
	"bytes"
	"slices"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/router"
)

// This file detects early deletions: an application deletes an outbox row without waiting for the relay to publish it.
// That is harmless as long as the relay can read the INSERT from the binlog. But after unread binlogs were purged,
// `fix` can recover rows only from their table, and a missing id may be either a rolled-back INSERT or a lost row. If
// the relay has seen early deletions in the table, `fix` does not offer to treat missing ids as rollbacks.
//
// The binlog reader calls WantsDeletes and Delete on the transactionWatch. At the commit, each table with an early
// deletion is reported to Detector.OnEarlyDelete.
//
// A deletion is early in two cases:
//   - The relay marks the table's rows, and the deleted row was still pending. Delete sees that in the row itself.
//   - The same transaction has inserted the row. Delete cannot see that, so it saves the row's identity (its table and
//     key), and transactionWatch.Compare later looks for that identity among the inserted rows. For example, "INSERT
//     row 7; DELETE row 7; COMMIT" is an early deletion, but "INSERT row 8; DELETE row 7; COMMIT" is not.

// candidateDeletion is a deletion in one table that may be early. A transaction keeps at most one candidate for each
// table, because only the table is reported, and not its rows.
type candidateDeletion struct {
	table *tableLayout
	// awaitedInsert is the identity of the deleted row, as long as the deletion still has to be confirmed by finding that
	// row among the transaction's inserted rows. It is nil once the deletion is known to be early.
	awaitedInsert []byte
}

// isConfirmed reports whether the row is known to have been deleted early.
func (d candidateDeletion) isConfirmed() bool { return d.awaitedInsert == nil }

// WantsDeletes reports whether the binlog reader should decode a DELETE event of a table and pass its rows to Delete.
// txHasInserted is true if this transaction has already inserted rows into the table.
//
// To save the decoding, it returns false if no deletion in the event can be early, or if an early deletion in the table
// was reported less than loss.EarlyDeleteInterval ago.
func (w *transactionWatch) WantsDeletes(source *event.Table, txHasInserted bool) bool {
	t := w.detector.layoutOf(source)
	// Either nobody wants the reports, or the table has no layout because its columns do not fit the rules.
	if w.detector.OnEarlyDelete == nil || t == nil {
		return false
	}

	// These are the two cases at the top of this file. statementTime is the time of this DELETE in the binlog.
	mayBeEarly := txHasInserted || t.marksRows
	return mayBeEarly && w.statementTime.Sub(t.lastEarlyDelete) >= loss.EarlyDeleteInterval
}

// Delete receives one deleted row, and records the deletion as a candidate if it may be early. It is called only after
// WantsDeletes has returned true, so the table has a layout. txHasInserted has the same meaning as in WantsDeletes.
//
// The relay's own deletions are never early. Its transactions insert no rows, and in a table whose rows it marks, it
// deletes only rows that are already marked.
func (w *transactionWatch) Delete(source *event.Table, cells []event.Cell, txHasInserted bool) {
	t := w.detector.layoutOf(source)
	wasPending := t.marksRows && t.isPending(cells)
	if mayBeEarly := wasPending || txHasInserted; !mayBeEarly {
		return
	}

	// One confirmed deletion is enough to report the table. A row that the rules ignore would never have been published,
	// so its deletion loses nothing.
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
		d.awaitedInsert = nil // a pending row needs no confirmation
	} else {
		// Only the last deleted row is remembered. A DELETE statement removes the newest rows last, so if the statement has
		// removed any row that this transaction inserted, the last row is one of those.
		d.awaitedInsert = t.appendIdentity(d.awaitedInsert[:0], cells)
	}
}

// hasUnconfirmedDeletions reports whether any candidate still has to be looked up among the transaction's inserted
// rows.
func (w *transactionWatch) hasUnconfirmedDeletions() bool {
	return slices.ContainsFunc(w.deletions, func(d candidateDeletion) bool { return !d.isConfirmed() })
}

// confirmDeletionOf is called with the identity of each row that the transaction has inserted. If a candidate has
// deleted that same row, the candidate is confirmed as an early deletion.
func (w *transactionWatch) confirmDeletionOf(identity []byte) {
	for i := range w.deletions {
		if bytes.Equal(w.deletions[i].awaitedInsert, identity) {
			w.deletions[i].awaitedInsert = nil
		}
	}
}

// reportEarlyDeletions is called at the commit. It reports the table of each confirmed deletion, and saves the time so
// that WantsDeletes skips the table's next deletions. Unconfirmed candidates are not reported, because they have
// deleted rows of earlier transactions.
func (w *transactionWatch) reportEarlyDeletions() {
	for _, d := range w.deletions {
		if d.isConfirmed() {
			d.table.lastEarlyDelete = w.statementTime
			w.detector.OnEarlyDelete(d.table.name, w.statementTime)
		}
	}
}

// rulesIgnoreRow reports whether the rules deliberately leave the row with these cells unpublished. It routes the row
// into the reusable buffer d.finalRecord. Only the outcome is used, so the row's position and number are left empty.
func (d *Detector) rulesIgnoreRow(t *tableLayout, cells []event.Cell) bool {
	defer d.finalRecord.Release()
	outcome, _ := d.routes.Route(t.binding, cells, router.Meta{}, 0, &d.finalRecord)
	return outcome == router.Ignored
}

// isPending reports whether a row is not yet marked: its status is pending or, in a table without a status column, its
// published_at is NULL. It returns false if the table has neither column.
func (t *tableLayout) isPending(cells []event.Cell) bool {
	// A column's index is -1 if the table does not use that column. At most one of these two columns is used.
	if t.publishedAtColumn >= 0 {
		return cells[t.publishedAtColumn].State == event.CellNull
	}
	return t.statusColumn >= 0 && t.hasStatus(cells, t.statusValues.Pending)
}
