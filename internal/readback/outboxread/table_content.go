package outboxread

import (
	"context"
	"errors"
	"strconv"
	"time"

	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/table/rowscan"
	"outbox-relay/internal/table/rulehistory"
)

// Content says which rows the table has now.
func (t *Table) Content(ctx context.Context, c *mysqlconn.Conn) (content rulehistory.Content, err error) {
	content.Column, err = c.Query(ctx, queryTimeout, "SELECT IFNULL(MIN(COLUMN_NAME), '') FROM information_schema.COLUMNS "+
		"WHERE LOWER(EXTRA) LIKE '%auto_increment%' AND TABLE_SCHEMA = "+sqlname.Literal(t.Name.Schema)+
		" AND TABLE_NAME = "+sqlname.Literal(t.Name.Name))
	if err != nil {
		return content, err
	}
	selected, order := "0", ""
	if content.Column != "" {
		selected, order = sqlname.Quote(content.Column), " ORDER BY 1 DESC"
	}
	rows, err := c.Rows(ctx, queryTimeout, "SELECT "+selected+" FROM "+sqlname.QuoteTable(t.Name)+order+" LIMIT 1")
	content.Empty = len(rows) == 0
	if content.Empty {
		return content, err
	}
	content.Last, _ = strconv.ParseUint(rows[0][0], 10, 64) // a negative one proves nothing
	if t.ClaimedStatus == "" {
		return content, nil
	}
	content.FirstPending, content.Pending, err = t.firstPending(ctx, c, content.Column)
	return content, err
}

// pendingSearchTimeout bounds firstPending. A start or a reload waits for it.
const pendingSearchTimeout = 2 * time.Second

var errPendingSearchTimeout = errors.New("the search for pending rows takes too long")

// firstPending finds the least value of an AUTO_INCREMENT column among the unpublished rows. Without a column it is 0.
func (t *Table) firstPending(
	ctx context.Context, c *mysqlconn.Conn, column string,
) (first uint64, found bool, _ error) {
	plan, err := rowscan.OpenPlan(ctx, c, t.Name, column)
	if err != nil {
		return 0, false, err
	}
	l, err := outbox.NewLayout(t.Policy, plan.Layout().Columns)
	if err != nil {
		return 0, false, err
	}
	selected := "0"
	if column != "" {
		selected = sqlname.Quote(column)
	}
	began, ordered := time.Now(), column == "" || plan.Indexed()
	pending := []string{"(" + l.Pending() + " OR " + l.StatusIs(t.ClaimedStatus) + ")"}
	err = (&rowscan.Walk{Plan: plan}).Each(ctx, c, pending, func(from string) error {
		if time.Since(began) > pendingSearchTimeout {
			return errPendingSearchTimeout
		}
		least, err := c.Query(ctx, queryTimeout, "SELECT MIN("+selected+")"+from)
		if least == "" {
			return err
		}
		serial, _ := strconv.ParseUint(least, 10, 64) // a negative one proves nothing
		if !found || serial < first {
			first, found = serial, true
		}
		if ordered {
			return rowscan.ErrStop
		}
		return nil
	})
	return first, found, err
}

// Integer returns the value of a column, or 0 unless that is a positive integer.
func (r *Row) Integer(column string) uint64 {
	n, _ := strconv.ParseUint(string(r.AppendText(nil, r.Column(column))), 10, 64)
	return n
}

// MarkedMillis returns the row's published_at, or 0.
func (r *Row) MarkedMillis() int64 { return r.publishedAt.micros(r.Cells) / 1000 }
