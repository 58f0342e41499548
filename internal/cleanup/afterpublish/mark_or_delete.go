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

	"outbox-relay/binlog/event"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/table/outbox"
)

// This file writes the outcome of a batch of rows to their table. The outcome is one of these:
//   - Failed: the row is marked as failed, if the table has a column for that.
//   - Published, with the action Mark: the row is marked as published.
//   - Published, with the action Delete: the row is deleted, if the gate allows it.
//
// Nothing is written if the table's action is None.
//
// Time has passed since the rows were published, so a row may have been updated, or a new row may have reused its key.
// Such a "changed" row holds an event that is not in Kafka. Every statement therefore also compares the row with the
// checksums of its published values (unchangedSQL), and leaves changed rows alone. Every UPDATE also excludes the rows
// that are already marked, so a batch can safely be written twice.

// ErrNoEffect is returned if a statement succeeds but its row is still unmarked or still present. A trigger can cause
// that.
var ErrNoEffect = errors.New("the write has no effect; check the table's triggers")

// RefusedDeleteLog logs published rows that the server refuses to delete, at most once a minute. It is not safe for
// concurrent use.
type RefusedDeleteLog struct{ lastWarning time.Time }

// Warn logs that the server refused to delete the row with the given key, unless Warn has logged within the last
// minute.
func (r *RefusedDeleteLog) Warn(log *slog.Logger, table catalog.TableName, key string, cause error) {
	if time.Since(r.lastWarning) > time.Minute {
		r.lastWarning = time.Now()
		log.Warn("keeping a published row that cannot be deleted", "table", table.String(), "key", key,
			"err", cause.Error())
	}
}

// markOrDelete writes the outcome of each row of a batch, and then pauses if the server is busy. changed reports
// whether some rows were left alone because they no longer match what was published, or cannot be found by their key.
// Rows that the gate or the server refuses to delete do not count as changed. exists is false if the table was not
// found. After an error, some of the rows may already be written.
//
// The Marker reports changed rows as abandoned. FailedRows uses the method for the rows that a command has published.
func (w *writer) markOrDelete(ctx context.Context, b *batch) (changed, exists bool, err error) {
	began := time.Now()
	w.timeAtGate = 0

	// withTable may call write again after an error such as a lock conflict. If the table does not exist, write is not
	// called.
	write := func(t *Table) error {
		if len(b.Rows) == 0 {
			return nil
		}
		// If the primary key has gained a column since the rows were read, their stored keys no longer identify them.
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
			// A key value of NULL stands for a value that could not be read. No statement has matched such a row. The same
			// values are unknown in all rows of a group, so the first row is enough.
			changed = changed || left || slices.Contains(group[0].Key, "NULL")
		}
		return nil
	}

	exists, err = w.withTable(ctx, b.Table, write)

	// The rows may only seem changed, because a column's type was altered after the table's description was cached. So try
	// once more with a fresh description.
	if err == nil && changed {
		delete(w.tables, b.Table)
		exists, err = w.withTable(ctx, b.Table, write)
	}
	if err != nil {
		return false, false, err
	}

	// The pause is proportional to the time spent on the batch. Time spent waiting for the gate does not count.
	return changed && exists, exists, w.pauseIfBusy(ctx, began.Add(w.timeAtGate))
}

// markOrDeleteBisecting writes a group like markOrDeleteGroup, but keeps a single row from failing the whole group. If
// the server rejects the statement because of a row (mysqlconn.RowRefused), WriteBisecting halves the group until that
// row is alone, and then passes the row and its error to handleRefused, which has two remedies:
//   - If the server cannot compute the checksum of one of the row's values, the row is written again without comparing
//     that value.
//   - If the server refuses to delete the row, for example because of a foreign key, the row is marked as published
//     instead, provided that the table has a column for that.
//
// Any other error is returned at once, and the remaining rows of the group are not written.
func (w *writer) markOrDeleteBisecting(ctx context.Context, t *Table, b *batch, group []*row) (changed bool, _ error) {
	write := func(action outbox.Action, rows ...*row) error {
		left, err := w.markOrDeleteGroup(ctx, t, b, rows, action)
		changed = changed || left
		return err
	}

	action := t.Policy.Action
	handleRefused := func(r *row, err error) error {
		switch mysqlconn.Code(err) {
		case mysqlconn.CodeCannotConvert: // MariaDB cannot convert a character to UTF-8, so omit converted columns
			r = withoutChecksums(t, b, r,
				func(c *event.Column, _ int64) bool { return checksumInputSQL(c) != outbox.Quoted(c) })
			err = write(action, r)
		case mysqlconn.CodePacketOverflow: // the text of a value exceeds max_allowed_packet
			if r, err = w.withoutUnprintable(ctx, t, b, r); err == nil {
				err = write(action, r)
			}
		}

		// Only the refused DELETE of a published row has a fallback. In every other case, including a successful retry above,
		// err is the result.
		if !mysqlconn.RowRefused(err) || action != outbox.Delete || r.Failure != "" {
			return err
		}

		// The server refuses to delete this published row, so the row stays in the table. Mark it if the table has a column
		// for that.
		if t.RecordsSuccess() {
			if err := write(outbox.Mark, r); err != nil {
				return err
			}
		}
		w.o.Metrics.Refused.Inc()
		w.refusals.Warn(w.o.Logger, t.Name, strings.Join(r.Key, ", "), err)
		return nil
	}

	err := WriteBisecting(group, func(rows []*row) error { return write(action, rows...) }, handleRefused)
	return changed, err
}

// withoutChecksums returns a copy of r in which the checksum of each column selected by omit is unknown. Statements do
// not compare a column whose checksum is unknown. The candidates are t.Stable, the columns that tell a row from a later
// row with the same key.
func withoutChecksums(t *Table, b *batch, r *row, omit func(c *event.Column, sum int64) bool) *row {
	out := &row{Key: r.Key, Checksums: slices.Clone(r.Checksums), Failure: r.Failure}
	for _, c := range t.Stable {
		if i := slices.Index(b.Columns, checksumColumn{c.Name, textFormat(c)}); i >= 0 && omit(c, r.Checksums[i]) {
			out.Checksums[i] = checksumUnknown
		}
	}
	return out
}

// withoutUnprintable returns a copy of r without the checksums of the values whose text exceeds max_allowed_packet. It
// finds those values with one query per column: the value is not NULL, yet the server returns no text for it.
func (w *writer) withoutUnprintable(ctx context.Context, t *Table, b *batch, r *row) (_ *row, err error) {
	out := withoutChecksums(t, b, r, func(c *event.Column, sum int64) bool {
		// Skip NULL and unknown values, whose checksums are negative, and empty values, whose checksum is 0.
		if err != nil || sum <= 0 {
			return false
		}

		var found [][]string
		found, err = w.query(ctx, fmt.Sprintf("SELECT 1 FROM %s WHERE %s AND %s IS NOT NULL AND IFNULL(LENGTH(%s), 0) = 0",
			t.ByKey(), keyIn(b.Key, []*row{r}), outbox.Quoted(c), outbox.Printed(c)))
		return len(found) > 0
	})
	return out, err
}

// markOrDeleteGroup marks or deletes rows that have the same outcome, with one statement. A failed row is marked as
// failed, whatever the action is. The result reports whether some rows were left alone because they have changed.
func (w *writer) markOrDeleteGroup(
	ctx context.Context, t *Table, b *batch, group []*row, action outbox.Action,
) (changed bool, _ error) {
	var set string
	write := groupWrite{counter: w.o.Metrics.Published}

	switch failure := group[0].Failure; {
	case action == outbox.None, failure != "" && !t.RecordsFailure():
		// There is nothing to write: the table has no action, or the row has failed and no column can record that.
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
	write.statements = []string{t.updateSQL(set,
		w.keyCondition(t, b.Key, group)+write.unmarkedSQL+" AND "+write.unchangedSQL)}
	return w.execAndConfirm(ctx, t, b, group, write)
}

// deleteGroup deletes the rows of a group that the gate allows. deletableRows asks the gate, and may block while the
// gate says to wait. It returns no rows if it fails, or if the policy does not delete on this writer's evidence. It
// also leaves out the rows whose topic may be absent. Rows that it does not return stay in the table.
func (w *writer) deleteGroup(ctx context.Context, t *Table, b *batch, group []*row) (changed bool, _ error) {
	group, decision, err := w.deletableRows(ctx, t, b, group)
	if len(group) == 0 {
		return false, err
	}

	keys := keyIn(b.Key, group)
	// keyIn lists the keys, whereas keyCondition normally uses ranges. A range is faster, but can wait for the lock of an
	// uncommitted INSERT just after the range. With a delayed delete that is no risk, because the following rows are old
	// too.
	if t.Policy.Delay > 0 {
		keys = w.keyCondition(t, b.Key, group)
	}

	write := groupWrite{deletes: true, counter: w.o.Metrics.Deleted}
	// An updated row may hold an event that was never published. The statement excludes the updated rows whose ids the
	// relay has listed. An updated row that is missing from the list is protected by its checksums.
	write.unchangedSQL = b.unchangedSQL(t, group) + t.exceptListed(w.o.updatedRowList(t))
	if write.statements, err = t.DeleteStatements(decision, keys+" AND "+write.unchangedSQL); err != nil {
		return false, err
	}
	return w.execAndConfirm(ctx, t, b, group, write)
}

// groupWrite is the SQL that marks or deletes one group of rows, with what execAndConfirm needs to check the result.
type groupWrite struct {
	statements   []string
	deletes      bool
	unchangedSQL string // the condition that a row still has the published values
	// unmarkedSQL starts with " AND", and excludes the rows that are already marked. It is empty for a DELETE.
	unmarkedSQL string
	counter     prometheus.Counter // counts the rows that the statements affect
}

// isConfirmedByCount reports whether the number of affected rows is enough to show that all rows of the group are done.
// Here, changed is that number, and rows is the size of the group. The count of a DELETE is reliable. The count of an
// UPDATE can mislead, because a trigger may restore the status while another column still changes. So the count of an
// UPDATE is trusted only if a SELECT has confirmed a write to the table within the last second. sinceRead is the time
// since that SELECT, which execAndConfirm records in Table.writeConfirmedAt.
func (g groupWrite) isConfirmedByCount(changed, rows int, sinceRead time.Duration) bool {
	return changed == rows && (g.deletes || sinceRead < time.Second)
}

// execAndConfirm runs the statements atomically, and checks that every row of the group is then marked, gone or
// changed. It reports whether changed rows remain. If an unchanged row remains, it runs the statements once more, and
// returns ErrNoEffect if that does not help.
func (w *writer) execAndConfirm(ctx context.Context, t *Table, b *batch, group []*row, write groupWrite) (bool, error) {
	for range 2 {
		n, err := w.exec(ctx, write.statements...)
		write.counter.Add(float64(n))
		if err != nil || write.isConfirmedByCount(n, len(group), time.Since(t.writeConfirmedAt)) {
			return false, err
		}

		// Select the rows that are still unmarked or undeleted. The result is "1" for each row that is unchanged.
		//
		// The read must lock. A transaction reaches the binlog before InnoDB commits it, and an UPDATE can skip rows that are
		// not committed yet. A locking read waits for the commit, so that the second attempt finds them.
		left, err := w.query(ctx, fmt.Sprintf("SELECT %s FROM %s WHERE %s LOCK IN SHARE MODE",
			write.unchangedSQL, t.ByKey(), keyIn(b.Key, group)+write.unmarkedSQL))
		// If no unchanged row is left, the write is complete. Any row that the query still found has changed.
		if err != nil || !slices.ContainsFunc(left, func(r []string) bool { return r[0] == "1" }) {
			// A write that affected no row does not show that writes to this table work.
			if n > 0 {
				t.writeConfirmedAt = time.Now()
			}
			return len(left) > 0, err
		}

		// An unchanged row is left, so the count of an UPDATE is not trusted until a SELECT confirms a write again.
		t.writeConfirmedAt = time.Time{}
	}
	return false, ErrNoEffect
}
