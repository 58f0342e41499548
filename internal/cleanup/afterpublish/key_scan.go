package afterpublish

import (
	"context"
	"fmt"
	"slices"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/table/rowscan"
)

// This file pages through the rows of a table that meet a condition, in the order of the primary key. Retention uses it
// to find expired rows, and FailedRows to find failed rows.
//
// A LIMIT alone does not bound a query's work: if few rows match, the server may read millions of rows to fill one
// page. So each query is also restricted to a window, which is a range of keys that rowscan.Walk chooses. After a full
// page, the scan continues after the page's last row. After a shorter page, it continues with the next window.

// maxScanRows is the number of rows in a full page.
const maxScanRows = 500

// keyOrder is the orderBy of a rowscan.Plan that reads a table in the order of its primary key.
const keyOrder = ""

// keyScan is the position of a scan in its table. It holds no connection, so a scan can continue after a reconnect. The
// zero value is at the beginning of the table.
type keyScan struct {
	remainingSQL string // the condition for the keys that are not scanned yet; empty for all keys
	windows      rowscan.Walk
}

// scanQuery says which rows a keyScan lists.
type scanQuery struct {
	extraSQL string // an expression that is selected after the key columns
	where    string // the condition that the rows must meet
	// stateSQL is optional. It is the part of where that restricts the table's stateColumn to one value. If a suitable
	// index starts with that column, the scan follows that index and does not read the rows in other states.
	stateSQL string
}

// selectNext returns the next page. Each result has the values of the key columns, followed by the value of s.extraSQL.
// A page can be empty although later windows have matching rows. selectNext does not advance the scan; the caller does
// that with advancePast or advanceWindow.
func (k *keyScan) selectNext(ctx context.Context, w *writer, t *Table, s scanQuery) (found [][]string, err error) {
	plan, err := rowscan.PlanOf(t.Described, keyOrder)
	if err != nil {
		return nil, fmt.Errorf("it %w", err) // the error's text continues a sentence about the table
	}

	k.windows.Plan, k.windows.Bounds = plan, nil
	if k.remainingSQL != "" {
		k.windows.Bounds = []string{k.remainingSQL}
	}

	// Within returns a plan for an index on the state column followed by the key, or nil if there is no such index.
	if column := t.stateColumn(); column != nil && s.stateSQL != "" {
		if within := plan.Within(column.Name); within != nil {
			k.windows.Plan, k.windows.Bounds = within, append(k.windows.Bounds, s.stateSQL)
		}
	}

	key := outbox.List(t.Key, func(c *event.Column) string {
		if sortsByNumber(c) {
			return outbox.Quoted(c) + " + 0"
		}
		return outbox.Printed(c)
	})
	err = k.windows.Step(ctx, w.session.Conn, func(window rowscan.Window) (err error) {
		found, err = w.query(ctx, fmt.Sprintf("SELECT %s, %s%s ORDER BY %s LIMIT %d",
			key, s.extraSQL, window.From(s.where), outbox.List(t.Key, outbox.Quoted), maxScanRows))
		return err
	})
	return found, err
}

// advancePast moves the scan past a row that selectNext has returned.
func (k *keyScan) advancePast(t *Table, r *row) { k.remainingSQL = keyAfter(t.Key, r.Key) }

// advanceWindow moves the scan to the next window, after selectNext has returned less than a full page. It returns
// false at the end of the table.
func (k *keyScan) advanceWindow() (more bool, err error) {
	if !k.windows.Advance() {
		return false, nil
	}

	// With only a lower bound, Between returns a single condition.
	after, err := k.windows.Plan.Between(k.windows.After, nil)
	if err != nil {
		return false, err
	}
	k.remainingSQL = after[0]
	return true, nil
}

// eachPage calls visit for each page that is not empty, until the table ends or an error occurs.
func (k *keyScan) eachPage(
	ctx context.Context, w *writer, t *Table, s scanQuery, visit func(found [][]string) error,
) error {
	for {
		found, err := k.selectNext(ctx, w, t, s)
		if err == nil && len(found) > 0 {
			err = visit(found)
		}
		if err != nil {
			return err
		}

		if len(found) == maxScanRows {
			k.advancePast(t, t.rowFromScan(found[len(found)-1]))
		} else if more, err := k.advanceWindow(); !more {
			return err
		}
	}
}

// stateColumn returns the column that distinguishes pending rows from published rows, or nil if there is none.
func (t *Table) stateColumn() *event.Column {
	if t.Status != nil {
		return t.Status
	}
	return t.PublishedAt
}

// sortsByNumber reports whether the server orders a column by an internal number instead of its text. The scan selects
// and compares that number, so that its conditions agree with its ORDER BY.
func sortsByNumber(c *event.Column) bool {
	return c.Type == event.ColumnEnum || c.Type == event.ColumnSet
}

// rowFromScan converts one result of selectNext into a row that has only its key, as SQL literals.
func (t *Table) rowFromScan(values []string) *row {
	r := &row{Key: slices.Clone(values[:len(t.Key)])}
	for i, c := range t.Key {
		if !sortsByNumber(c) {
			r.Key[i] = sqlLiteral(c, values[i])
		}
	}
	return r
}

// keyAfter returns the condition that a row's key is greater than the key given by literals. For the key (a, b) and the
// literals 1 and 2, that is (a > 1 OR a = 1 AND b > 2).
func keyAfter(key []*event.Column, literals []string) string {
	if len(key) == 1 {
		return outbox.Quoted(key[0]) + " > " + literals[0]
	}
	return fmt.Sprintf("(%s > %s OR %[1]s = %[2]s AND %s)",
		outbox.Quoted(key[0]), literals[0], keyAfter(key[1:], literals[1:]))
}
