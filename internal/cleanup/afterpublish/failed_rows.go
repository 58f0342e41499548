package afterpublish

import (
	"context"
	"fmt"
	"slices"
	"strconv"

	"outbox-relay/binlog"
	"outbox-relay/internal/cleanup"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/table/rowscan"
)

// This file updates rows that failed to publish at first, and that a command has published since. For example, a poison
// row goes to the dead-letter topic and is marked as failed. After a redrive has published it, the row should be marked
// as published or be deleted. The marker does not do that, because it handles each INSERT only once.
//
// So the command lists the failed rows with Each, takes the Version of each row that it has published, and passes those
// versions to MarkOrDelete. A version includes checksums, so a row that is updated in between is left alone.

// FailedRows lists the failed rows of outbox tables, and marks or deletes rows that a command has published. It is not
// safe for concurrent use. All calls must use the same context, because the connection ends with that context.
type FailedRows struct {
	w *writer
	// includePending makes Each visit the pending rows of a table that has no column to record a failure. In such a table,
	// a failed row looks like a pending row.
	includePending bool
}

// FailedRow is a row that Each is visiting. It is valid only until the visit function returns.
type FailedRow struct {
	*binlog.Row

	Name           []byte // schema.table:key, as in the position of a polled row
	MarkingColumns []int  // the indexes of the columns that marking writes, which may differ from the INSERT
	Pending        bool   // the table cannot record a failure, so the row is only pending and may not have failed

	batchTemplate *batch // an empty batch that describes the row's table
	id            *rowIdentifier
}

// RowVersion identifies a row by its key, and by checksums of the values that it had when it was read.
type RowVersion struct {
	row           *row
	batchTemplate *batch // an empty batch that describes the row's table
	size          int    // the size of the original row, in bytes
}

// Version returns the row's identity for MarkOrDelete. The result stays valid after the visit.
func (r *FailedRow) Version() RowVersion {
	return RowVersion{r.id.identify(r.Row, r.batchTemplate.Key), r.batchTemplate, r.Size}
}

// NewFailedRows returns a FailedRows that connects on first use. polling must be set in poll mode. A pending row is
// then one that the poller has yet to publish, so Each must not offer it as a failed row.
func NewFailedRows(o *Options, polling bool) *FailedRows {
	w := newWriter(o)
	w.evidence = cleanup.Acknowledged
	return &FailedRows{w: w, includePending: !polling}
}

// Close closes the connection.
func (f *FailedRows) Close() { f.w.close() }

// Tables returns the tables in which MarkOrDelete has an effect. Those are the tables with an after_publish action,
// except where only the sweeper may delete such rows (Policy.Swept, which the audit or a delayed delete sets).
func (f *FailedRows) Tables(ctx context.Context) (tables []catalog.TableName, err error) {
	err = f.w.withConnection(ctx, func() (err error) {
		rules, foldCase := f.w.o.Rules, f.w.session.FoldCase
		tables, err = rules.Tables(ctx, f.w.session.Conn, foldCase)
		tables = slices.DeleteFunc(tables, func(table catalog.TableName) bool {
			policy, _ := rules.PolicyOf(table, foldCase)
			return policy.Swept
		})
		return err
	})
	return tables, err
}

// Each calls visit for each failed row of a table, in key order. It skips rows with a value that cannot be decoded.
func (f *FailedRows) Each(ctx context.Context, table catalog.TableName, visit func(*FailedRow) error) error {
	// The scan is declared outside withTable, so that a retry on a new connection continues at the same page.
	var scan keyScan
	_, err := f.w.withTable(ctx, table, func(t *Table) error {
		reader := rowReader{w: f.w, t: t}
		defer reader.close()

		failed := FailedRow{MarkingColumns: t.markingColumns(), id: &rowIdentifier{}}
		// The scan needs only the keys, so its extra expression is a constant. MayHaveFailed is the part of Failed that an
		// index on the status can serve.
		s := scanQuery{extraSQL: "1", where: t.Failed(), stateSQL: t.MayHaveFailed()}
		if f.includePending && !t.RecordsFailure() {
			failed.Pending, s.where, s.stateSQL = true, t.Pending(), t.Pending()
		}

		// List the keys one page at a time, and read the whole rows of each page.
		return scan.eachPage(ctx, f.w, t, s, func(found [][]string) error {
			var rows []*row
			for _, values := range found {
				rows = append(rows, t.rowFromScan(values))
			}

			return reader.read(ctx, rows, func(r *binlog.Row, from *rowscan.Rows) error {
				// A template describes one set of columns, so a new one is needed whenever the reader has described the table
				// again.
				if failed.batchTemplate == nil || failed.batchTemplate.source != r.Table {
					failed.batchTemplate = newBatchWithKey(r.Table, t.KeyNames())
				}
				failed.Row, failed.Name = r, from.AppendPosition(failed.Name[:0])
				return visit(&failed)
			}, func(*row, error) error { return nil })
		})
	})
	return err
}

// MarkOrDelete applies the after_publish action to rows that are known to be in Kafka. It leaves a row alone if the row
// has changed since its version was taken, or if the gate does not accept the evidence for deleting it. For example, an
// acknowledgement is not enough in a table with Policy.Swept.
//
// It returns how many of the rows are now marked as published or gone. That count is valid even with an error.
func (f *FailedRows) MarkOrDelete(ctx context.Context, rows []RowVersion) (finished int, err error) {
	// Split the rows into batches. The map has the batches for each template, and so for each table.
	batches := map[*batch][]*batch{}
	var all []*batch
	for _, r := range rows {
		own := batches[r.batchTemplate]
		// Start a new batch, as a copy of the empty template, if the table has none with room.
		if len(own) == 0 || own[len(own)-1].isFull() {
			own = append(own, new(*r.batchTemplate))
			batches[r.batchTemplate], all = own, append(all, own[len(own)-1])
		}
		b := own[len(own)-1]
		b.Rows, b.bytes = append(b.Rows, r.row), b.bytes+r.size
	}

	for _, b := range all {
		if _, _, err := f.w.markOrDelete(ctx, b); err != nil {
			return finished, err
		}

		// Count the rows that are still in the table and not marked as published.
		left := len(b.Rows)
		if _, err := f.w.withTable(ctx, b.Table, func(t *Table) error {
			count, err := f.w.session.Query(ctx, statementTimeout, fmt.Sprintf(
				"SELECT COUNT(*) FROM %s WHERE %s AND (%s) IS NOT TRUE", t.ByKey(), keyIn(b.Key, b.Rows), t.Published()))
			if err == nil {
				left, err = strconv.Atoi(count)
			}
			return err
		}); err != nil {
			return finished, err
		}
		finished += len(b.Rows) - left
	}
	return finished, nil
}
