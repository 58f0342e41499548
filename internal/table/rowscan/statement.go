package rowscan

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/support/quote"
)

// from is the FROM of all statements.
func (p *Plan) from() string {
	out := " FROM " + sqlname.QuoteTable(p.Name())
	if p.partition != "" {
		out += " PARTITION (" + sqlname.Quote(p.partition) + ")"
	}
	if p.index != "" {
		out += " FORCE INDEX (" + sqlname.Quote(p.index) + ")"
	}
	return out
}

// selected is what is selected of a column so that value.AppendImage takes it.
func selected(c *event.Column) string {
	name := sqlname.Quote(c.Name)
	switch c.Type {
	case event.ColumnFloat, event.ColumnDouble:
		return name + "*1e0"
	case event.ColumnEnum, event.ColumnSet:
		return "CAST(" + name + " AS UNSIGNED)"
	}
	return name
}

// keyList selects the columns of the key. Texts come in their columns' character sets on any session.
func (p *Plan) keyList() string {
	var out []string
	for i := range p.key {
		one := selected(p.key[i].Column)
		if p.key[i].isText() {
			one = "CAST(CONCAT(" + one + ") AS BINARY)"
		}
		out = append(out, one)
	}
	return strings.Join(out, ", ")
}

// order sorts by the key. The server sorts ENUM and SET by their numbers.
func (p *Plan) order(direction string) string {
	term := func(k keyColumn) string { return sqlname.Quote(k.Name) + direction }
	if p.firstIsNull {
		return " ORDER BY " + quote.Join(p.key[1:], ", ", term)
	}
	return " ORDER BY " + quote.Join(p.key, ", ", term)
}

// amongNulls returns a copy of p for rows in which the first column of the key is NULL. It leaves that column out of
// ORDER BY. With it, MySQL 8.4 does not see that the index has the order, and sorts the remaining rows for each chunk.
func (p *Plan) amongNulls() *Plan {
	other := *p
	other.firstIsNull = true
	return &other
}

// lastKey returns the key of the table's last row, or nil if it is empty. The plan must have an index.
func (p *Plan) lastKey(ctx context.Context, c *mysqlconn.Conn) (key json.RawMessage, err error) {
	err = new(Walk).attempt(c, func() (err error) {
		if p.mixed() {
			key, err = p.lastMixed(ctx, c)
		} else {
			key, err = p.selectKey(ctx, c, p.order(" DESC")+" LIMIT 1")
		}
		return err
	})
	return key, err
}

// KeyBeforeLast returns the key that precedes the table's last n rows, or nil if the table has no more rows than that.
func (p *Plan) KeyBeforeLast(ctx context.Context, c *mysqlconn.Conn, n int) (json.RawMessage, error) {
	return p.selectKey(ctx, c, p.order(" DESC")+" LIMIT 1 OFFSET "+strconv.Itoa(n))
}

// selectKey returns the key of the row that some clauses select. It is nil unless that row meets the conditions.
func (p *Plan) selectKey(
	ctx context.Context, c *mysqlconn.Conn, clauses string, conditions ...string,
) (json.RawMessage, error) {
	met := strings.Join(append([]string{"TRUE"}, conditions...), " AND ")
	result, err := c.Select(ctx, responseTimeout, responseTimeout, "SELECT "+p.keyList()+", "+met+p.from()+clauses)
	if err != nil {
		return nil, err
	}
	cells := make([][]byte, result.Columns())
	var key json.RawMessage
	for {
		ok, err := result.Next(cells)
		if err != nil || !ok {
			return key, err
		}
		if string(cells[len(p.key)]) == "1" {
			key = appendKey(nil, p.key, func(i int) []byte { return cells[i] })
		}
	}
}

// statement selects some columns. If values may be large, two more follow: their total size and, for a row over the
// limit, the size of each (-1 for NULL). The server leaves out the values of such a row that exceed event.KeptValue.
func (p *Plan) statement(q Query, columns []int) string {
	var sum, each []string
	for _, i := range p.large {
		c := &p.table.Columns[i]
		sum = append(sum, "IFNULL("+p.sizeOf(c)+", 0)")
		each = append(each, "IFNULL("+p.sizeOf(c)+", -1)")
	}
	all := strings.Join(sum, "+")
	var list []string
	for _, i := range columns {
		c := &p.table.Columns[i]
		one := selected(c)
		if slices.Contains(p.large, i) {
			one = fmt.Sprintf("IF(%s > %d AND %s > %d, NULL, %s)", all, q.RowLimit, p.sizeOf(c), event.KeptValue, one)
		}
		list = append(list, one)
	}
	if len(p.large) > 0 {
		list = append(list, all,
			fmt.Sprintf("IF(%s > %d, CONCAT_WS(',', %s), NULL)", all, q.RowLimit, strings.Join(each, ", ")))
	}
	if q.Extra != "" {
		list = append(list, q.Extra)
	}
	tail := strings.TrimSpace(strconv.Itoa(q.Limit) + " " + q.Lock)
	return "SELECT " + strings.Join(list, ", ") + p.from() + where(q.Conditions) + p.order("") + " LIMIT " + tail
}

// sizeOf is the size of a value in a row image, without its length. For JSON on MySQL 5.7, which may lack
// JSON_STORAGE_SIZE, it is the size of the text.
func (p *Plan) sizeOf(c *event.Column) string {
	if c.Type == event.ColumnJSON && !p.described.MySQL57 {
		return "JSON_STORAGE_SIZE(" + sqlname.Quote(c.Name) + ")"
	}
	return "OCTET_LENGTH(" + sqlname.Quote(c.Name) + ")"
}

func where(conditions []string) string {
	if len(conditions) == 0 {
		return ""
	}
	return " WHERE " + strings.Join(conditions, " AND ")
}
