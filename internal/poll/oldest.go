package poll

import (
	"cmp"
	"context"
	"math"
	"slices"
	"strconv"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/internal/table/rowscan"
)

// This file finds the age of a table's first due row, for the lag and the backlog. Rows that the rules ignore stay
// pending forever, so taking simply the first pending row would report an age that never stops growing.

// maxRouted is the most pending rows that are read and routed to find one that the rules do not ignore.
const maxRouted = 100

// dueRow is an unpublished row that is not delayed.
type dueRow struct {
	id  rowscan.RowID
	age time.Duration // how long the row has been due
}

// oldestAge returns the age of the first due row that the rules do not ignore, or 0 if there is none. The age is
// unknown if the table has no time column, or if maxRouted ignored rows come first. c must come from connectReader.
func (o *Options) oldestAge(ctx context.Context, c *conn, l *layout) (_ time.Duration, known bool, _ error) {
	if cmp.Or(l.availableAt, l.createdAt) == nil {
		return 0, false, nil
	}

	for _, limit := range []int{1, maxRouted} { // the first row is usually enough
		rows, err := l.firstDue(ctx, c, limit)
		if err != nil {
			return 0, false, err
		}
		complete := len(rows) < limit
		rows, err = o.withoutIgnored(ctx, c, l, rows)
		switch {
		case err != nil:
			return 0, false, err
		case len(rows) > 0:
			return rows[0].age, true, nil
		case complete:
			return 0, true, nil
		}
	}
	return 0, false, nil
}

// firstDue lists the first due rows, without those that the server can recognize as ignored.
func (l *layout) firstDue(ctx context.Context, c *conn, limit int) (rows []dueRow, err error) {
	if l.index.name != "" { // any order serves here, so the server need not sort
		measured := *l
		measured.index = l.backlogIndex()
		l = &measured
	}

	var ages []string
	for _, column := range []*event.Column{l.availableAt, l.createdAt} {
		if column != nil {
			ages = append(ages, l.ageSQL(column))
		}
	}
	conditions := []string{notIgnored(l.settings, l.byID.Layout().Columns)}
	if column := l.availableAt; column != nil {
		conditions = append(conditions, "("+quoted(column)+" > "+l.nowSQL(column, 0)+") IS NOT TRUE")
	}

	selected := slices.Concat(ages, l.byID.KeyExpressions())
	err = c.eachRow(ctx, l.firstUnpublishedSQL(selected, conditions, limit), func(values [][]byte) error {
		values = values[len(values)-len(selected):] // skip the sort key
		id, err := l.byID.IDOf(values[len(ages):])
		rows = append(rows, dueRow{id: id, age: leastAge(values[:len(ages)])})
		return err
	})
	return rows, err
}

// leastAge returns the smallest of some ages in seconds, or 0 if all are NULL. The smallest counts because a row is due
// from the later of its two times.
func leastAge(values [][]byte) time.Duration {
	var ages []float64
	for _, text := range values {
		if seconds, err := strconv.ParseFloat(string(text), 64); err == nil {
			ages = append(ages, min(max(seconds, 0), math.MaxInt32))
		}
	}
	if len(ages) == 0 {
		return 0
	}
	return time.Duration(slices.Min(ages) * float64(time.Second))
}

// withoutIgnored removes the rows that the rules ignore. It reads and routes the rows, because the server cannot test
// conditions such as JSON paths and filters.
func (o *Options) withoutIgnored(ctx context.Context, c *conn, l *layout, rows []dueRow) ([]dueRow, error) {
	if !l.settings.Ignores || len(rows) == 0 {
		return rows, nil
	}

	keys, err := newKeyFinder(o)
	if err != nil {
		return nil, err
	}
	binding, err := keys.router.Bind(l.byID.Layout())
	if err != nil {
		return nil, err
	}

	var ids []rowscan.RowID
	for _, row := range rows {
		ids = append(ids, row.id)
	}
	ignored := map[rowscan.RowID]bool{}
	q := rowscan.Query{RowLimit: o.RowLimit}
	err = l.read(ctx, c, ids, q, func(id rowscan.RowID, row *binlog.Row, _ *rowscan.Rows) {
		ignored[id] = keys.keyOf(binding, row, nil) == ignoredRow
	})
	return slices.DeleteFunc(rows, func(row dueRow) bool { return ignored[row.id] }), err
}
