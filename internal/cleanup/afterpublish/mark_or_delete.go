package afterpublish

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/table/outbox"
)

// ErrNoEffect is a write that succeeds and leaves its row as unfinished as it was.
var ErrNoEffect = errors.New("the write has no effect; check the table's triggers")

// RefusedDeleteLog logs published rows that the server refuses to delete, at most once a minute. One goroutine uses it.
type RefusedDeleteLog struct{ lastWarning time.Time }

// Warn reports one such row.
func (r *RefusedDeleteLog) Warn(log *slog.Logger, table binlog.TableName, key string, cause error) {
	if time.Since(r.lastWarning) > time.Minute {
		r.lastWarning = time.Now()
		log.Warn("keeping a published row that cannot be deleted", "table", table.String(), "key", key,
			"err", cause.Error())
	}
}

// markOrDelete writes the outcomes of a batch. It is idempotent. It reports whether it left rows alone because they are
// no longer what was published. It also reports whether it found their table.
func (w *writer) markOrDelete(ctx context.Context, b *batch) (changed, exists bool, err error) {
	began := time.Now()
	w.timeAtGate = 0
	write := func(t *Table) error {
		if len(b.Rows) == 0 {
			return nil
		}
		changed = slices.ContainsFunc(t.KeyNames(), func(name string) bool { return outbox.NameIndex(b.Key, name) < 0 })
		if changed {
			return nil
		}
		if err := w.readUTCOffset(ctx, t, len(b.Rows)); err != nil {
			return err
		}
		for _, group := range b.statementGroups() {
			left, err := w.markOrDeleteBisecting(ctx, t, b, group)
			if err != nil {
				return err
			}
			changed = changed || left || slices.Contains(group[0].Key, "NULL")
		}
		return nil
	}
	exists, err = w.withTable(ctx, b.Table, write)
	if err == nil && changed { // perhaps only a column's type has changed
		delete(w.tables, b.Table)
		exists, err = w.withTable(ctx, b.Table, write)
	}
	if err != nil {
		return false, false, err
	}
	return changed && exists, exists, w.pause(ctx, began.Add(w.timeAtGate), 0)
}

// markOrDeleteBisecting is markOrDeleteGroup, except that one row does not stop the others if the server cannot print
// its values or refuses to delete it. The latter is marked instead, if the table can record that.
func (w *writer) markOrDeleteBisecting(ctx context.Context, t *Table, b *batch, group []*row) (changed bool, _ error) {
	write := func(action outbox.Action, rows ...*row) error {
		left, err := w.markOrDeleteGroup(ctx, t, b, rows, action)
		changed = changed || left
		return err
	}
	action := t.Policy.Action
	err := WriteBisecting(group, func(rows []*row) error { return write(action, rows...) }, func(r *row, err error) error {
		switch mysqlconn.Code(err) {
		case mysqlconn.CodeCannotConvert:
			r = withoutChecksums(t, b, r, func(c *event.Column, _ int64) bool { return checksumInputSQL(c) != outbox.Quoted(c) })
			err = write(action, r)
		case mysqlconn.CodePacketOverflow:
			if r, err = w.withoutUnprintable(ctx, t, b, r); err == nil {
				err = write(action, r)
			}
		}
		if !mysqlconn.RowRefused(err) || action != outbox.Delete || r.Failure != "" {
			return err
		}
		if t.RecordsSuccess() {
			if err := write(outbox.Mark, r); err != nil {
				return err
			}
		}
		w.o.Metrics.Refused.Inc()
		w.refusals.Warn(w.o.Logger, t.Name, strings.Join(r.Key, ", "), err)
		return nil
	})
	return changed, err
}

// withoutChecksums returns a copy of r without the checksums of the compared columns for which omit is true.
func withoutChecksums(t *Table, b *batch, r *row, omit func(c *event.Column, sum int64) bool) *row {
	out := &row{Key: r.Key, Checksums: slices.Clone(r.Checksums), Failure: r.Failure}
	for _, c := range t.Stable {
		if i := slices.Index(b.Columns, checksumColumn{c.Name, textFormat(c)}); i >= 0 && omit(c, r.Checksums[i]) {
			out.Checksums[i] = checksumUnknown
		}
	}
	return out
}

// withoutUnprintable returns a copy of r without the checksums of values whose text exceeds max_allowed_packet.
func (w *writer) withoutUnprintable(ctx context.Context, t *Table, b *batch, r *row) (_ *row, err error) {
	out := withoutChecksums(t, b, r, func(c *event.Column, sum int64) bool {
		if err != nil || sum <= 0 { // the checksum of an empty text is 0
			return false
		}
		var found [][]string
		found, err = w.query(ctx, fmt.Sprintf("SELECT 1 FROM %s WHERE %s AND %s IS NOT NULL AND IFNULL(LENGTH(%s), 0) = 0",
			t.ByKey(), keyIn(b.Key, []*row{r}), outbox.Quoted(c), outbox.Printed(c)))
		return len(found) > 0
	})
	return out, err
}

// markOrDeleteGroup writes rows with the same outcome in one statement. It reports whether some have changed.
func (w *writer) markOrDeleteGroup(
	ctx context.Context, t *Table, b *batch, group []*row, action outbox.Action,
) (changed bool, _ error) {
	var set string
	write := groupWrite{counter: w.o.Metrics.Published}

	switch failure := group[0].Failure; {
	case action == outbox.None, failure != "" && !t.RecordsFailure():
		return false, nil
	case failure != "":
		set, write.counter = t.SetFailed(failure), w.o.Metrics.Failed
		write.unmarkedSQL = fmt.Sprintf(" AND (%s OR %s) IS NOT TRUE", t.Published(), t.Failed())
	case action == outbox.Delete:
		return w.deleteGroup(ctx, t, b, group)
	default:
		set, write.unmarkedSQL = t.SetPublished(), fmt.Sprintf(" AND (%s) IS NOT TRUE", t.Published())
	}

	write.unchangedSQL = b.unchangedSQL(t, group)
	write.statements = []string{t.updateSQL(set, w.keyCondition(t, b.Key, group)+write.unmarkedSQL+" AND "+write.unchangedSQL)}
	return w.execAndConfirm(ctx, t, b, group, write)
}

func (w *writer) deleteGroup(ctx context.Context, t *Table, b *batch, group []*row) (changed bool, _ error) {
	group, decision, err := w.deletableRows(ctx, t, b, group)
	if len(group) == 0 {
		return false, err
	}

	keys := keyIn(b.Key, group)
	if t.Policy.Delay > 0 { // the rows after a range are old too, so it meets no open insert
		keys = w.keyCondition(t, b.Key, group)
	}

	write := groupWrite{deletes: true, counter: w.o.Metrics.Deleted}
	write.unchangedSQL = b.unchangedSQL(t, group) + t.exceptListed(w.o.updatedRowList(t)) // the checksums protect unlisted rows
	if write.statements, err = t.DeleteStatements(decision, keys+" AND "+write.unchangedSQL); err != nil {
		return false, err
	}
	return w.execAndConfirm(ctx, t, b, group, write)
}

// groupWrite is the SQL for one group of rows.
type groupWrite struct {
	statements   []string
	deletes      bool
	unchangedSQL string // the condition that a row still has the published values
	unmarkedSQL  string // continues a condition, so that it leaves out the rows that are marked already
	counter      prometheus.Counter
}

// isConfirmedByCount reports whether the number of changed rows shows that all of a group are done. The count of an UPDATE can
// mislead: a trigger may keep the status and let another column change. So its table is read once a second.
func (g groupWrite) isConfirmedByCount(changed, rows int, sinceRead time.Duration) bool {
	return changed == rows && (g.deletes || sinceRead < time.Second)
}

// execAndConfirm runs the statements, and makes sure that they have left no row but changed ones.
func (w *writer) execAndConfirm(ctx context.Context, t *Table, b *batch, group []*row, write groupWrite) (bool, error) {
	for range 2 {
		n, err := w.exec(ctx, write.statements...)
		write.counter.Add(float64(n))
		if err != nil || write.isConfirmedByCount(n, len(group), time.Since(t.writeConfirmedAt)) {
			return false, err
		}

		// A transaction reaches the binlog before InnoDB commits it, and an UPDATE can pass its rows. This read waits.
		left, err := w.query(ctx, fmt.Sprintf("SELECT %s FROM %s WHERE %s LOCK IN SHARE MODE",
			write.unchangedSQL, t.ByKey(), keyIn(b.Key, group)+write.unmarkedSQL))
		if err != nil || !slices.ContainsFunc(left, func(r []string) bool { return r[0] == "1" }) {
			if n > 0 { // otherwise nothing was shown
				t.writeConfirmedAt = time.Now()
			}
			return len(left) > 0, err
		}
		t.writeConfirmedAt = time.Time{}
	}
	return false, ErrNoEffect
}
