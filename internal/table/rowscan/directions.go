package rowscan

import (
	"context"
	"encoding/json"
	"slices"
	"strconv"
	"strings"

	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/sqlname"
)

// Keys ascend in all their columns. An index such as (tenant, id DESC) has that order neither forwards nor backwards,
// so the server would sort the rest of the table to find one key. This file finds a key column by column instead.

// sortedWindow is the size of a window of such an index. The server sorts a window again for each chunk or batch.
const sortedWindow = 2000

// descends reports whether the plan's index has a column in descending order. InnoDB ends it with the primary key.
func (p *Plan) descends(k keyColumn) bool {
	for _, name := range []string{p.index, p.uniqueIndex} {
		for _, index := range p.described.Indexes {
			if index.Name == name && slices.Contains(index.Columns, k.Name) {
				return slices.Contains(index.Descending, k.Name)
			}
		}
	}
	return false
}

// mixed reports whether the plan's index has the columns of the key in different directions.
func (p *Plan) mixed() bool {
	differs := func(k keyColumn) bool { return p.descends(k) != p.descends(p.key[0]) }
	return p.index != "" && slices.ContainsFunc(p.key, differs)
}

// indexOrder sorts as the index does, forwards or backwards, so that column i of the key has the given direction.
func (p *Plan) indexOrder(i int, descending bool) string {
	backwards := p.descends(p.key[i]) != descending

	var columns []string
	for _, k := range p.key[:i+1] {
		column := sqlname.Quote(k.Name)
		if p.descends(k) != backwards {
			column += " DESC"
		}
		columns = append(columns, column)
	}
	return " ORDER BY " + strings.Join(columns, ", ")
}

// seek returns the key of row number n by column i, counted from 1, and its value in that column. The key is nil if
// fewer rows meet the conditions. Those must give each earlier column one value.
func (p *Plan) seek(
	ctx context.Context, c *mysqlconn.Conn, conditions []string, i, n int, descending bool,
) (json.RawMessage, *bound, error) {
	key, err := p.selectKey(ctx, c, where(conditions)+p.indexOrder(i, descending)+" LIMIT 1 OFFSET "+strconv.Itoa(n-1))
	if err != nil || key == nil {
		return nil, nil, err
	}

	values, err := bounds(p.key, key)
	if err != nil {
		return nil, nil, err
	}
	return key, &values[i], nil
}

// lastMixed is lastKey for such an index.
func (p *Plan) lastMixed(ctx context.Context, c *mysqlconn.Conn) (last json.RawMessage, _ error) {
	var conditions []string
	for i := range p.key {
		key, value, err := p.seek(ctx, c, conditions, i, 1, true)
		if key == nil { // if those rows were deleted meanwhile, last comes after all others
			return last, err
		}
		last, conditions = key, append(conditions, value.equal())
	}
	return last, nil
}

// mixedEnds returns the ends of the next windows of about size rows, among the rows that meet some conditions. There
// are none if fewer remain. Any ascending keys of those rows are correct ends, so writes change only the sizes.
//
// For example, row 2,000 by tenant has tenant 7, and 1,700 rows have lower tenants. The window then ends at row 300 of
// tenant 7, by id.
func (p *Plan) mixedEnds(
	ctx context.Context, c *mysqlconn.Conn, conditions []string, size int,
) (ends []json.RawMessage, _ error) {
	n := size
	for i, k := range p.key {
		if p.descends(k) && !p.descends(p.key[0]) {
			found, err := p.endsFromAbove(ctx, c, conditions, i, size)
			if len(found) == 0 {
				return ends, err
			}
			return found, nil
		}

		key, value, err := p.seek(ctx, c, conditions, i, n, false)
		if key == nil {
			return ends, err
		}
		ends = []json.RawMessage{key}
		if i == len(p.key)-1 {
			break
		}

		lower, err := p.countBelow(ctx, c, conditions, value)
		if err != nil {
			return nil, err
		}
		n = max(n-lower, 1)
		conditions = append(slices.Clip(conditions), value.equal())
	}
	return ends, nil
}

// endsFromAbove is for a descending column i in an index that begins with an ascending one. MySQL does not read a range
// of that backwards, but sorts it. So this steps through all its values once, from the greatest down.
func (p *Plan) endsFromAbove(
	ctx context.Context, c *mysqlconn.Conn, conditions []string, i, size int,
) (ends []json.RawMessage, _ error) {
	key, value, err := p.seek(ctx, c, conditions, i, 1, true)
	for key != nil {
		ends = append(ends, key)
		key, value, err = p.seek(ctx, c, append(slices.Clip(conditions), value.compare("<")), i, size, true)
	}
	if err != nil {
		return nil, err
	}

	slices.Reverse(ends)
	return ends, nil
}

// planMixed finds the next windows of a walk along such an index, unless it has some.
func (w *Walk) planMixed(ctx context.Context, c *mysqlconn.Conn) error {
	if w.whole || w.current != nil || len(w.planned) > 0 || !w.Plan.mixed() {
		return nil
	}

	rest, err := w.between(w.Until)
	if err != nil {
		return err
	}
	size := min(w.pace.rows(), sortedWindow)
	ends, err := w.Plan.mixedEnds(ctx, c, rest.conditions, size)
	if err != nil {
		return err
	}

	for _, end := range ends {
		w.planned = append(w.planned, extent{end, size})
	}
	if len(ends) == 0 {
		w.current = &extent{}
	}
	return nil
}

// countBelow counts the rows that meet some conditions, and come before a value in its column.
func (p *Plan) countBelow(ctx context.Context, c *mysqlconn.Conn, conditions []string, b *bound) (int, error) {
	if b.null {
		return 0, nil
	}

	conditions = append(slices.Clip(conditions), "("+b.below()+")")
	text, err := c.Query(ctx, responseTimeout, "SELECT COUNT(*)"+p.from()+where(conditions))
	if err != nil {
		return 0, err
	}
	return strconv.Atoi(text)
}
