package pendingrows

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

// versions holds the checksums of unpublished rows. A row is finished only while it has the one that it was read with.
type versions map[rowscan.RowID]string

// checksumSQL returns an expression that tells one version of a row from another, and from a later row with its ID.
func (l *layout) checksumSQL() string {
	parts := []string{"' '"}
	for _, c := range l.byID.Layout().Columns {
		value := quoted(&c)
		switch {
		case l.lockedUntil != nil && c.Name == l.lockedUntil.Name, slices.Contains(l.irrelevant, c.Name):
			continue
		case c.Type == event.ColumnFloat: // its text has six digits
			value += " * 1e0"
		}
		parts = append(parts, "IFNULL(CRC32("+value+"), -1)")
	}
	return "CONCAT_WS(" + strings.Join(parts, ", ") + ")"
}

// irrelevantColumns returns those that neither a record nor polling depends on. A migration may fill, rename or drop
// them while rows are in flight.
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

// unpublishedAmong returns the condition for those of the rows that are neither published nor failed.
func (l *layout) unpublishedAmong(ids []rowscan.RowID) string {
	return l.byID.Among(ids) + " AND " + l.isUnpublished()
}

// lockUnpublished locks those of the rows that are unpublished, until the transaction ends, and returns their versions.
func (l *layout) lockUnpublished(ctx context.Context, c *conn, ids []rowscan.RowID) (versions, error) {
	return l.selectVersions(ctx, c, l.checksumSQL(), l.unpublishedAmong(ids)+" FOR UPDATE")
}

// writeLease applies assignments to locked rows and returns their new versions, since a trigger may change any column.
func (l *layout) writeLease(ctx context.Context, c *conn, ids []rowscan.RowID, set string) (versions, error) {
	among := l.byID.Among(ids)
	if err := c.Exec(ctx, l.update(among, set)); err != nil {
		return nil, err
	}
	return l.selectVersions(ctx, c, l.checksumSQL(), among)
}

// outcome is what is written to finished rows.
type outcome struct {
	failure string // empty if they are published
	remove  bool
}

// outcomeOf returns the outcome that the table's action asks for.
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
		statements = []string{l.markFailed(among, o.failure)}
	default:
		statements = []string{l.update(among, append(l.setUnleased(), l.SetPublished())...)}
	}
	n, err := c.Write(ctx, statements...)
	if err != nil || o.remove && n == len(ids) {
		return err
	}
	left, err := l.selectVersions(ctx, c, "''", l.unpublishedAmong(ids)+" LIMIT 1")
	for id := range left {
		return fmt.Errorf("row %s stays unpublished: %w", id, afterpublish.ErrNoEffect)
	}
	return err
}

// markBatch writes the outcome of one batch and ends its claims. A row that cannot be deleted does not stop the others.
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
	switch {
	case errors.Is(err, errMoved):
	case (mysqlconn.TableMissing(err) || mysqlconn.StatementWrong(err)) && w.tableAltered(ctx, l):
		batch[0].table.outdated.Store(true)
	default:
		return err
	}
	w.republish(slices.DeleteFunc(slices.Clone(batch), func(c *Claim) bool { return c.forgotten.Load() }), err.Error())
	return nil
}

// markUnchanged writes an outcome to the rows that are as they were published. A row that has changed is polled again. So are
// the later rows of its key, or the key would end on an older value.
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
	w.Forget(batch...)
	return nil
}

func splitByVersion(batch []*Claim, current versions, draining map[recordKey]bool) (unchanged, again []*Claim) {
	for _, claim := range batch {
		switch version, unpublished := current[claim.id]; {
		case !unpublished: // someone else has finished or deleted it
		case version != claim.checksum, claim.key != nullKey && draining[claim.key]:
			again, draining[claim.key] = append(again, claim), true
		default:
			unchanged = append(unchanged, claim)
		}
	}
	return unchanged, again
}

// keepUndeletable ends the claim of a published row that the server refuses to delete. The row is marked if the table can record
// that. Otherwise this Poller remembers not to return it again.
func (w *writer) keepUndeletable(ctx context.Context, c *Claim, cause error) error {
	switch {
	case c.layout.RecordsSuccess():
		if err := w.markUnchanged(ctx, []*Claim{c}, outcome{}); err != nil {
			return err
		}
	case w.keptRows == maxInFlight:
		return cause
	default:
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

// tableAltered reports whether the table itself has changed or is gone. A broken trigger or archive causes the same errors,
// but polling again would then publish the same rows without end.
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
