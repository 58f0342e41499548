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

// deletion is a deleted row that counts if its transaction commits.
type deletion struct {
	table *table
	// identity is set if it counts only once the row turns out to be from the same transaction.
	identity []byte
}

// isConfirmed reports whether the row is known to have been deleted early.
func (d deletion) isConfirmed() bool { return d.identity == nil }

// WantsDeletes reports whether Delete should receive the rows of an event. inserts is as in Add.
func (w *watch) WantsDeletes(source *event.Table, inserts bool) bool {
	t := w.d.tableOf(source)
	if w.d.DeletedEarly == nil || t == nil {
		return false
	}

	mayBeEarly := inserts || t.marksRows
	return mayBeEarly && w.now.Sub(t.deletedEarly) >= loss.DeletesInterval
}

// Delete receives a deleted row. The relay's own retention deletes only marked rows, and inserts nothing.
func (w *watch) Delete(source *event.Table, cells []event.Cell, inserts bool) {
	t := w.d.tableOf(source)
	wasPending := t.marksRows && t.isPending(cells)
	if mayBeEarly := wasPending || inserts; !mayBeEarly {
		return
	}

	i := slices.IndexFunc(w.deletions, func(d deletion) bool { return d.table == t })
	alreadyConfirmed := i >= 0 && w.deletions[i].isConfirmed()
	if alreadyConfirmed || w.d.ignores(t, cells) {
		return
	}

	if i < 0 {
		i = len(w.deletions)
		w.deletions = append(w.deletions, deletion{table: t})
	}
	if d := &w.deletions[i]; wasPending {
		d.identity = nil
	} else { // the last one is enough, since a statement deletes the newest rows last
		d.identity = t.appendIdentity(d.identity[:0], cells)
	}
}

// awaitsInserts reports whether a deletion depends on the rows that the transaction has inserted.
func (w *watch) awaitsInserts() bool {
	return slices.ContainsFunc(w.deletions, func(d deletion) bool { return !d.isConfirmed() })
}

// noteInserted takes the identity of an inserted row.
func (w *watch) noteInserted(identity []byte) {
	for i := range w.deletions {
		if bytes.Equal(w.deletions[i].identity, identity) {
			w.deletions[i].identity = nil
		}
	}
}

func (w *watch) reportDeletions() {
	for _, d := range w.deletions {
		if d.isConfirmed() {
			d.table.deletedEarly = w.now
			w.d.DeletedEarly(d.table.name, w.now)
		}
	}
}

func (d *Detector) ignores(t *table, cells []event.Cell) bool {
	defer d.final.Release()
	outcome, _ := d.routes.Route(t.binding, cells, router.Meta{}, 0, &d.final)
	return outcome == router.Ignored
}

func (t *table) isPending(cells []event.Cell) bool {
	if t.publishedAt >= 0 {
		return cells[t.publishedAt].State == event.CellNull
	}
	return t.status >= 0 && t.hasStatus(cells, t.values.Pending)
}
