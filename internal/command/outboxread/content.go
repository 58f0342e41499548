package outboxread

import (
	"context"
	"strconv"

	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/table/mark"
	"outbox-relay/internal/table/rulehistory"
)

// Content says which rows the table has now.
func (t *Table) Content(ctx context.Context, c *mysqlconn.Conn) (content rulehistory.Content, err error) {
	content.Column, err = c.Query(ctx, askTimeout, "SELECT IFNULL(MIN(COLUMN_NAME), '') FROM information_schema.COLUMNS "+
		"WHERE LOWER(EXTRA) LIKE '%auto_increment%' AND TABLE_SCHEMA = "+sqlname.Literal(t.Name.Schema)+
		" AND TABLE_NAME = "+sqlname.Literal(t.Name.Name))
	if err != nil {
		return content, err
	}
	// first returns the AUTO_INCREMENT value of the first row in a direction, or 0 if there is no such column.
	first := func(condition, direction string) (serial uint64, found bool, err error) {
		selected, order := "0", ""
		if content.Column != "" {
			selected, order = sqlname.Quote(content.Column), " ORDER BY 1 "+direction
		}
		rows, err := c.Rows(ctx, askTimeout, "SELECT /*+ MAX_EXECUTION_TIME(2000) */ "+selected+
			" FROM "+sqlname.QuoteTable(t.Name)+" WHERE "+condition+order+" LIMIT 1")
		if len(rows) == 0 {
			return 0, false, err
		}
		serial, _ = strconv.ParseUint(rows[0][0], 10, 64) // a negative one proves nothing
		return serial, true, err
	}
	last, found, err := first("TRUE", "DESC")
	content.Last, content.Empty = last, !found
	if err != nil || content.Empty || t.Claimed == "" {
		return content, err
	}
	columns, err := catalog.Columns(ctx, c, askTimeout, t.Name)
	if err != nil {
		return content, err
	}
	l, err := mark.NewLayout(t.Policy, columns)
	if err != nil {
		return content, err
	}
	content.FirstPending, content.Pending, err = first(l.Pending()+" OR "+l.StatusIs(t.Claimed), "ASC")
	return content, err
}

// Integer returns the value of a column, or 0 unless that is a positive integer.
func (r *Row) Integer(column string) uint64 {
	n, _ := strconv.ParseUint(string(r.AppendText(nil, r.Column(column))), 10, 64)
	return n
}

// MarkedMillis returns the row's published_at, or 0.
func (r *Row) MarkedMillis() int64 { return r.publishedAt.micros(r.Cells) / 1000 }
