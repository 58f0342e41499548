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

// When the relay starts or its rules change, the rule history stores a short summary of each table, such as its highest
// id. Verify later uses the summary to tell whether a row already existed at that moment, and thus which rules applied
// to the row. Table.Content computes the summary. The file ends with two accessors for the columns of a Row.

// Content returns a summary of the table's current rows: whether the table is empty, and its highest AUTO_INCREMENT
// value. In poll mode, the summary also tells whether any rows are unpublished, and the lowest id among those rows.
// After an error, including a search that takes too long, the caller stores no summary, unless the table is missing.
func (t *Table) Content(ctx context.Context, c *mysqlconn.Conn) (content rulehistory.Content, err error) {
	content.Column, err = c.Query(ctx, queryTimeout,
		"SELECT IFNULL(MIN(COLUMN_NAME), '') FROM information_schema.COLUMNS "+
			"WHERE LOWER(EXTRA) LIKE '%auto_increment%' AND TABLE_SCHEMA = "+sqlname.Literal(t.Name.Schema)+
			" AND TABLE_NAME = "+sqlname.Literal(t.Name.Name))
	if err != nil {
		return content, err
	}

	// Without an AUTO_INCREMENT column, the query only finds out whether the table has a row.
	selected, order := "0", ""
	if content.Column != "" {
		selected, order = sqlname.Quote(content.Column), " ORDER BY 1 DESC"
	}
	rows, err := c.Rows(ctx, queryTimeout, "SELECT "+selected+" FROM "+sqlname.QuoteTable(t.Name)+order+" LIMIT 1")
	if mysqlconn.TableMissing(err) { // information_schema may have described a table whose name differs only in case
		return rulehistory.Content{Empty: true}, err
	}
	content.Empty = len(rows) == 0
	if content.Empty {
		return content, err
	}
	content.Last, _ = strconv.ParseUint(rows[0][0], 10, 64) // a negative id becomes 0, which means unknown

	if t.ClaimedStatus == "" { // binlog mode
		return content, nil
	}
	content.FirstPending, content.Pending, err = t.firstPending(ctx, c, content.Column)
	return content, err
}

// pendingSearchTimeout limits how long firstPending searches. It is short, because a start or a reload of the relay
// waits for the search.
const pendingSearchTimeout = 2 * time.Second

var errPendingSearchTimeout = errors.New("the search for pending rows takes too long")

// firstPending reports whether the table has rows that are pending or claimed by the poller, and returns their lowest
// value of the AUTO_INCREMENT column. If column is empty, that value is 0.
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

	// Search the table one key range at a time. from has the FROM and WHERE clauses for the pending rows of a range. The
	// first range with a pending row ends the search if an index returns the ranges in the order of column, or if no value
	// is needed. Otherwise all ranges must be searched.
	began, ordered := time.Now(), column == "" || plan.Indexed()
	pending := []string{"(" + l.Pending() + " OR " + l.StatusIs(t.ClaimedStatus) + ")"}
	err = (&rowscan.Walk{Plan: plan}).Each(ctx, c, pending, func(from string) error {
		if time.Since(began) > pendingSearchTimeout {
			return errPendingSearchTimeout
		}

		least, err := c.Query(ctx, queryTimeout, "SELECT MIN("+selected+")"+from)
		// An empty result means that the range has no pending row, or that the query has failed.
		if least == "" {
			return err
		}

		serial, _ := strconv.ParseUint(least, 10, 64) // a negative id becomes 0, which means unknown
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

// Integer returns the value of the named column, or 0 if the value is not a positive integer.
func (r *Row) Integer(column string) uint64 {
	n, _ := strconv.ParseUint(string(r.AppendText(nil, r.Column(column))), 10, 64)
	return n
}

// MarkedMillis returns the time in the row's published_at column, in Unix milliseconds, or 0 if the row has no such
// time.
func (r *Row) MarkedMillis() int64 { return r.publishedAt.micros(r.Cells) / 1000 }
