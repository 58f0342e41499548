package afterpublish

import (
	"context"
	"fmt"
	"slices"
	"strconv"

	"outbox-relay/binlog"
	"outbox-relay/internal/cleanup"
	"outbox-relay/internal/table/rowscan"
)

// FailedRows finds the rows that did not reach their topic, and finishes those that have since been published in
// another way. One goroutine uses it, with one context.
type FailedRows struct {
	w *writer
	// includePending also visits the pending rows of tables that cannot record a failure.
	includePending bool
}

// FailedRow is valid while it is visited.
type FailedRow struct {
	*binlog.Row

	Name           []byte // schema.table:key, as in the position of a polled row
	MarkingColumns []int  // the columns that marking has changed since the row was read
	Pending        bool   // its table cannot record a failure, so it may not have failed

	batchTemplate *batch
	id            *rowIdentifier
}

// RowVersion identifies a row with the values that it had.
type RowVersion struct {
	row           *row
	batchTemplate *batch // describes its table
	size          int
}

// Version returns what MarkOrDelete needs.
func (r *FailedRow) Version() RowVersion {
	return RowVersion{r.id.identify(r.Row, r.batchTemplate.Key), r.batchTemplate, r.Size}
}

// NewFailedRows connects on demand. polling must be set if a pending row is one that has yet to be read.
func NewFailedRows(o *Options, polling bool) *FailedRows {
	w := newWriter(o)
	w.evidence = cleanup.Acknowledged
	return &FailedRows{w: w, includePending: !polling}
}

// Close closes the connection.
func (f *FailedRows) Close() { f.w.close() }

// Tables returns the tables in which MarkOrDelete has an effect.
func (f *FailedRows) Tables(ctx context.Context) (tables []binlog.TableName, err error) {
	err = f.w.withConnection(ctx, func() (err error) {
		rules, foldCase := f.w.o.Rules, f.w.session.FoldCase
		tables, err = rules.Tables(ctx, f.w.session.Conn, foldCase)
		tables = slices.DeleteFunc(tables, func(table binlog.TableName) bool {
			policy, _ := rules.PolicyOf(table, foldCase)
			return policy.Swept
		})
		return err
	})
	return tables, err
}

// Each visits the failed rows of a table in key order.
func (f *FailedRows) Each(ctx context.Context, table binlog.TableName, visit func(*FailedRow) error) error {
	var scan keyScan
	_, err := f.w.withTable(ctx, table, func(t *Table) error {
		reader := rowReader{w: f.w, t: t}
		defer reader.close()
		failed := FailedRow{MarkingColumns: t.markingColumns(), id: &rowIdentifier{}}
		s := scanQuery{extraSQL: "1", where: t.Failed(), stateSQL: t.MayHaveFailed()}
		if f.includePending && !t.RecordsFailure() {
			failed.Pending, s.where, s.stateSQL = true, t.Pending(), t.Pending()
		}
		return scan.eachPage(ctx, f.w, t, s, func(found [][]string) error {
			var rows []*row
			for _, values := range found {
				rows = append(rows, t.rowFromScan(values))
			}
			return reader.read(ctx, rows, func(r *binlog.Row, from *rowscan.Rows) error {
				if failed.batchTemplate == nil || failed.batchTemplate.source != r.Table {
					failed.batchTemplate = newBatch(r.Table, t.KeyNames())
				}
				failed.Row, failed.Name = r, from.AppendPosition(failed.Name[:0])
				return visit(&failed)
			}, func(*row, error) error { return nil })
		})
	})
	return err
}

// MarkOrDelete applies their table's action to published rows. It leaves those that have changed, and
// those of Policy.Swept. It returns how many it finished, also with an error.
func (f *FailedRows) MarkOrDelete(ctx context.Context, rows []RowVersion) (finished int, err error) {
	batches := map[*batch][]*batch{}
	var all []*batch
	for _, r := range rows {
		own := batches[r.batchTemplate]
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
