package afterpublish

import (
	"context"
	"fmt"
	"slices"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/table/rowscan"
)

// maxScanRows are listed in one statement.
const maxScanRows = 500

// keyScan lists the rows of a table in key order, window by window. It outlives connections. The zero value is at the
// beginning of the table.
type keyScan struct {
	remainingSQL string // the condition of the rows that remain; empty for all
	windows      rowscan.Walk
}

// scanQuery says which rows a keyScan lists.
type scanQuery struct {
	extraSQL string // an expression to select after the key
	where    string
	// stateSQL is a part of where that gives the state column one value, or empty. An index on it spares the other rows.
	stateSQL string
}

// selectNext selects the key and the value of at most maxScanRows rows. There may be none although more follow. It does not
// move on; see pass and advanceWindow.
func (k *keyScan) selectNext(ctx context.Context, w *writer, t *Table, s scanQuery) (found [][]string, err error) {
	plan, err := rowscan.PlanOf(t.Described, "")
	if err != nil {
		return nil, fmt.Errorf("it %w", err)
	}
	k.windows.Plan, k.windows.Bounds = plan, nil
	if k.remainingSQL != "" {
		k.windows.Bounds = []string{k.remainingSQL}
	}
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

// advancePast moves past a row that next has returned.
func (k *keyScan) advancePast(t *Table, r *row) { k.remainingSQL = keyAfter(t.Key, r.Key) }

// advanceWindow moves on after next has returned fewer than maxScanRows rows. It reports false at the end of the table.
func (k *keyScan) advanceWindow() (more bool, err error) {
	if !k.windows.Advance() {
		return false, nil
	}
	after, err := k.windows.Plan.Between(k.windows.After, nil)
	if err != nil {
		return false, err
	}
	k.remainingSQL = after[0]
	return true, nil
}

// eachPage visits the results of next up to the end of the table, or until visit returns an error.
func (k *keyScan) eachPage(ctx context.Context, w *writer, t *Table, s scanQuery, visit func(found [][]string) error) error {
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

// stateColumn returns the column that tells pending rows from published ones, or nil.
func (t *Table) stateColumn() *event.Column {
	if t.Status != nil {
		return t.Status
	}
	return t.PublishedAt
}

func sortsByNumber(c *event.Column) bool {
	return c.Type == event.ColumnEnum || c.Type == event.ColumnSet
}

// rowFromScan returns the row for one result of keyScan.next.
func (t *Table) rowFromScan(values []string) *row {
	r := &row{Key: slices.Clone(values[:len(t.Key)])}
	for i, c := range t.Key {
		if !sortsByNumber(c) {
			r.Key[i] = sqlLiteral(c, values[i])
		}
	}
	return r
}

// keyAfter returns the condition that a row's key is greater than the literals.
func keyAfter(key []*event.Column, literals []string) string {
	if len(key) == 1 {
		return outbox.Quoted(key[0]) + " > " + literals[0]
	}
	return fmt.Sprintf("(%s > %s OR %[1]s = %[2]s AND %s)",
		outbox.Quoted(key[0]), literals[0], keyAfter(key[1:], literals[1:]))
}
