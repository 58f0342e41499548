package poll

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/cleanup"
	"outbox-relay/internal/cleanup/afterpublish"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/support/async"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/table/rowscan"
	"outbox-relay/router"
)

// This file marks or deletes rows once Kafka has acknowledged them. No lock is held while a record is on its way, so
// the row may have changed, or its ID may belong to a new row. Marking it anyway would lose that version. The writer
// therefore locks each row, and marks it only if it still has the checksum of its claim. Otherwise the row is published
// again.

// versions holds the current checksums of some rows.
type versions map[rowscan.RowID]string

// checksumSQL returns an expression that tells one version of a row from another, and from a later row that reuses its
// ID. It leaves out locked_until, which every renewal changes, and the irrelevant columns.
func (l *layout) checksumSQL() string {
	parts := []string{"' '"} // the separator of CONCAT_WS
	for _, c := range l.byID.Layout().Columns {
		value := quoted(&c)
		switch {
		case l.lockedUntil != nil && c.Name == l.lockedUntil.Name, slices.Contains(l.irrelevant, c.Name):
			continue
		case c.Type == event.ColumnFloat: // a FLOAT prints only six digits, so convert it to DOUBLE
			value += " * 1e0"
		}
		// CONCAT_WS skips NULL, so without IFNULL a value could move to the next column unnoticed.
		parts = append(parts, "IFNULL(CRC32("+value+"), -1)")
	}
	return "CONCAT_WS(" + strings.Join(parts, ", ") + ")"
}

// irrelevantColumns returns the columns on which neither a record nor polling depends. A migration may fill, rename or
// drop them while rows are in flight, without causing duplicates.
func (l *layout) irrelevantColumns(b *router.Binding) (names []string) {
	polled := []*event.Column{l.Status, l.lockedBy, l.availableAt, l.createdAt}
	for i, c := range l.byID.Layout().Columns {
		same := func(other *event.Column) bool { return other != nil && other.Name == c.Name }
		if !b.Reads(i) && !c.PrimaryKey && !slices.ContainsFunc(polled, same) {
			names = append(names, c.Name)
		}
	}
	return names
}

// selectVersions returns the value of an expression for each row that a WHERE clause selects.
func (l *layout) selectVersions(ctx context.Context, c *conn, expression, where string) (versions, error) {
	found := versions{}
	list := strings.Join(l.byID.KeyExpressions(), ", ")
	query := "SELECT " + expression + ", " + list + " FROM " + l.viaPrimaryKey() + " WHERE " + where
	return found, c.eachRow(ctx, query, func(v [][]byte) error {
		id, err := l.byID.IDOf(v[1:])
		found[id] = string(v[0])
		return err
	})
}

// unpublishedAmong returns a condition that selects those of the given rows that are neither published nor failed.
func (l *layout) unpublishedAmong(ids []rowscan.RowID) string {
	return l.byID.Among(ids) + " AND " + l.unpublishedSQL()
}

// lockUnpublished locks those of the given rows that are unpublished, and returns their versions.
func (l *layout) lockUnpublished(ctx context.Context, c *conn, ids []rowscan.RowID) (versions, error) {
	return l.selectVersions(ctx, c, l.checksumSQL(), l.unpublishedAmong(ids)+" FOR UPDATE")
}

// writeLease applies the assignments in set to rows that are already locked. It reads their versions afterwards,
// because a trigger may have changed any column.
func (l *layout) writeLease(ctx context.Context, c *conn, ids []rowscan.RowID, set string) (versions, error) {
	among := l.byID.Among(ids)
	if err := c.Exec(ctx, l.updateSQL(among, set)); err != nil {
		return nil, err
	}
	return l.selectVersions(ctx, c, l.checksumSQL(), among)
}

// outcome is what a mark does to its rows.
type outcome struct {
	failure string // why the rows could not be published; empty if they were
	remove  bool   // the rows are deleted instead of updated
}

// outcomeOf returns the outcome for the table's action. A failed row is never deleted.
func (l *layout) outcomeOf(failure string) outcome {
	return outcome{failure, failure == "" && l.Policy.Action == outbox.Delete}
}

// markOrDelete writes an outcome to locked rows, and verifies that polling will not find them again.
func (l *layout) markOrDelete(ctx context.Context, c *conn, ids []rowscan.RowID, o outcome) error {
	if len(ids) == 0 {
		return nil
	}

	var statements []string
	switch among := l.byID.Among(ids); {
	case o.remove:
		var err error
		permit := cleanup.Decide(cleanup.Polled, &l.Policy, cleanup.RowFacts{}, cleanup.ProcessFacts{})
		if statements, err = l.DeleteStatements(permit, among); err != nil {
			return err
		}
	case o.failure != "":
		statements = []string{l.markFailedSQL(among, o.failure)}
	default:
		statements = []string{l.updateSQL(among, append(l.setUnleased(), l.SetPublished())...)}
	}

	n, err := c.Write(ctx, statements...)
	allDeleted := o.remove && n == len(ids)
	if err != nil || allDeleted {
		return err
	}

	// A trigger can undo an UPDATE without an error. Every scan would then find the row and publish it again.
	left, err := l.selectVersions(ctx, c, "''", l.unpublishedAmong(ids)+" LIMIT 1")
	for id := range left {
		return fmt.Errorf("row %s stays unpublished: %w", id, afterpublish.ErrNoEffect)
	}
	return err
}

// markBatch marks or deletes the rows of one batch, and ends their claims. A row that the server refuses to delete does
// not stop the others. After an error, the claims that have not ended can be marked later.
func (w *writer) markBatch(ctx context.Context, batch []*Claim) error {
	l := batch[0].layout
	o := l.outcomeOf(batch[0].failure)
	write := func(claims []*Claim) error { return w.markUnchanged(ctx, claims, o) }
	keep := func(c *Claim, cause error) error { return w.keepUndeletable(ctx, c, cause) }
	var err error
	if o.remove {
		err = afterpublish.WriteBisecting(batch, write, keep)
	} else {
		err = write(batch)
	}

	// In two cases, no retry could ever mark the rows: the primary has changed, or a migration has removed the table or a
	// column of the statement. The rows are then published again.
	switch maybeMigrated := mysqlconn.TableMissing(err) || mysqlconn.StatementWrong(err); {
	case errors.Is(err, errMoved):
	case maybeMigrated && w.tableAltered(ctx, l):
		batch[0].table.outdated.Store(true)
	default:
		return err
	}
	w.republish(slices.DeleteFunc(slices.Clone(batch), func(c *Claim) bool { return c.forgotten.Load() }), err.Error())
	return nil
}

// markUnchanged writes an outcome to the rows that have not changed since they were claimed, in one transaction. It
// then ends all claims of the batch, and has the changed rows published again.
func (w *writer) markUnchanged(ctx context.Context, batch []*Claim, o outcome) error {
	l, draining := batch[0].layout, w.drainingKeys(batch[0].table)
	var unchanged, again []*Claim
	err := w.transaction(ctx, batch[0], func(c *conn) error {
		current, err := l.lockUnpublished(ctx, c, idsOf(batch))
		if err != nil {
			return err
		}
		unchanged, again = splitByVersion(batch, current, draining)
		return l.markOrDelete(ctx, c, idsOf(unchanged), o)
	})
	if err != nil {
		return err
	}

	switch n := float64(len(unchanged)); {
	case o.remove:
		w.opts.Marked.Deleted.Add(n)
	case o.failure == "":
		w.opts.Marked.Published.Add(n)
	default:
		w.opts.Marked.Failed.Add(n)
		for _, c := range unchanged {
			w.onFailed(c.Position)
		}
	}

	w.republish(again, "they, or earlier rows of their keys, changed while they were being published")
	// Scans may list these rows again, but will not find those that were marked.
	w.Forget(batch...)
	return nil
}

// splitByVersion decides which rows of a batch may be marked, and which must be published again. current has the
// versions of the rows that are still unpublished. A row is published again if it has changed or if its key is
// draining. Its key is then added to draining, so that the later rows of that key follow it.
func splitByVersion(batch []*Claim, current versions, draining map[recordKey]bool) (unchanged, again []*Claim) {
	for _, claim := range batch {
		switch version, unpublished := current[claim.id]; {
		case !unpublished: // someone else has finished or deleted it
		case version != claim.checksum, claim.key != nullKey && draining[claim.key]:
			again = append(again, claim)
			draining[claim.key] = true
		default:
			unchanged = append(unchanged, claim)
		}
	}
	return unchanged, again
}

// keepUndeletable ends the claim of a published row that the server refuses to delete. The row is marked as published
// if the table has a column for that. Otherwise it stays pending, and this Poller does not return it again.
func (w *writer) keepUndeletable(ctx context.Context, c *Claim, cause error) error {
	switch {
	case c.layout.RecordsSuccess():
		if err := w.markUnchanged(ctx, []*Claim{c}, outcome{}); err != nil { // the zero outcome means published
			return err
		}
	case w.keptRows == maxInFlight: // each kept row costs memory, and every scan has to step over it
		return cause
	default:
		// The claim ends without being forgotten, so scans go on skipping the row.
		w.keptRows++
		w.mu.Lock()
		w.untrackLocked(c)
		w.settled = slices.DeleteFunc(w.settled, func(other *Claim) bool { return other == c })
		w.mu.Unlock()
		async.Notify(w.roomSignal)
	}

	w.opts.Marked.Refused.Inc()
	w.refusals.Warn(w.opts.Logger, c.layout.Name, string(c.id), cause)
	return nil
}

// tableAltered reports whether the table itself has changed or is gone. A broken trigger or a missing archive table
// causes the same errors in a mark, but polling again would then publish the same rows without end.
func (w *writer) tableAltered(ctx context.Context, l *layout) bool {
	c, err := w.opts.connect(ctx)
	if err != nil {
		return false
	}
	defer c.close()
	err = l.checkUnaltered(ctx, c)
	return errors.Is(err, errAltered) || mysqlconn.TableMissing(err)
}

func idsOf(claims []*Claim) []rowscan.RowID {
	ids := make([]rowscan.RowID, len(claims))
	for i, c := range claims {
		ids[i] = c.id
	}
	return ids
}
