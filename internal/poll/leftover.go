package poll

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/checks"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/table/rowscan"
)

// This file searches the tables for leftover rows on request, whereas stale.go finds them in the backlog's regular
// measurements. A leftover row is one that binlog mode has passed without marking it, so that it stays pending forever.

// CheckLeftovers warns about the tables that have had a pending row for at least age. Binlog mode marks only the rows
// that it publishes, so rows from before after_publish was set stay pending. Errors are ignored, because the check of
// marking reports them.
func CheckLeftovers(ctx context.Context, o Options, age time.Duration) (findings []checks.Result) {
	o.SkipsSent = true
	_ = o.eachLayout(ctx, func(c *conn, l *layout) error {
		if n := o.leftovers(ctx, c, l, age); n > 0 {
			fate := "rows from before after_publish was set stay pending, and nothing deletes them"
			if l.Policy.Swept {
				fate = "the relay deletes only rows that were inserted after its first start and that it finds in Kafka"
			}
			what := fmt.Sprintf("at least %s pending; %s", quote.Counted(n, "row is", "rows are"), fate)
			findings = append(findings, checks.New(checks.Warning, checks.OldRowsOf, l.Name.String(), what,
				problem.Run(problem.Fix, "once the relay is running, mark or delete the rows that are already in Kafka with",
					"outbox-relay fix")))
		}
		return nil
	})
	return findings
}

// leftovers counts the pending rows of a table if the first of them is at least as old as age. Otherwise, or if the age
// is unknown, it returns 0.
func (o *Options) leftovers(ctx context.Context, c *conn, l *layout, age time.Duration) int {
	if age > 0 {
		if l.index.name == "" { // every check would scan the table
			return 0
		}
		if oldest, _, _ := o.oldestAge(ctx, c, l); oldest < age {
			return 0
		}
	}
	n, _ := l.count(ctx, c, notIgnored(l.settings, l.byID.Layout().Columns), l.unpublishedSQL())
	return n
}

// FindPassed returns the tables with a pending row that the relay has passed over: their first pending row is still the
// same after a pause, in which the relay could have marked it. Unlike Backlog, it needs neither an index nor a time
// column, so it may read whole tables.
func FindPassed(ctx context.Context, o Options, pause time.Duration) (tables []catalog.TableName, _ error) {
	o.SkipsSent = true
	before, err := o.firstPendingRows(ctx)
	if err != nil || len(before) == 0 {
		return nil, err
	}
	if err := backoff.Sleep(ctx, pause); err != nil {
		return nil, err
	}

	after, err := o.firstPendingRows(ctx)
	for table, id := range before {
		if later, pending := after[table]; pending && later == id {
			tables = append(tables, table)
		}
	}
	slices.SortFunc(tables, func(a, b catalog.TableName) int { return cmp.Compare(a.String(), b.String()) })
	return tables, err
}

// FindPending returns the tables that have a pending row, with the time at which the first such row was written. The
// time is zero if it is unknown. unreadable has the tables that may exist, but that the account cannot search.
func FindPending(ctx context.Context, o Options) (found map[string]time.Time, unreadable []string, _ error) {
	c, err := o.connectReader(ctx)
	if err != nil {
		return nil, nil, err
	}
	defer c.close()
	names, err := o.tables(ctx, c)
	if err != nil {
		return nil, nil, err
	}

	found = map[string]time.Time{}
	for _, name := range names {
		var rows []dueRow
		l, err := o.describe(ctx, c, name)
		if err == nil {
			rows, err = o.firstPendingOf(ctx, c, l)
		}

		switch {
		case mysqlconn.TableMissing(err):
		case err != nil && c.Ping() != nil: // the connection has failed, which says nothing about the table
			return nil, nil, err
		case err != nil:
			unreadable = append(unreadable, name.String())
		case len(rows) > 0 && rows[0].age > 0:
			found[name.String()] = time.Now().Add(-rows[0].age)
		case len(rows) > 0:
			found[name.String()] = time.Time{}
		}
	}
	return found, unreadable, nil
}

// firstPendingRows returns the first pending row of each table that has one. It leaves out the tables whose published
// rows are meant to stay pending for a time.
func (o *Options) firstPendingRows(ctx context.Context) (map[catalog.TableName]rowscan.RowID, error) {
	first := map[catalog.TableName]rowscan.RowID{}
	err := o.eachLayout(ctx, func(c *conn, l *layout) error {
		if !l.Policy.Prompt() {
			return nil
		}
		rows, err := o.firstPendingOf(ctx, c, l)
		if err != nil {
			return fmt.Errorf("table %s: %w", l.Name, err)
		}
		if len(rows) > 0 {
			first[l.Name] = rows[0].id
		}
		return nil
	})
	return first, err
}

// firstPendingOf returns the first pending rows that the rules do not ignore.
func (o *Options) firstPendingOf(ctx context.Context, c *conn, l *layout) (rows []dueRow, err error) {
	if l.index.name != "" {
		if rows, err = l.firstDue(ctx, c, maxRouted); err != nil {
			return nil, err
		}
		return o.withoutIgnored(ctx, c, l, rows)
	}

	// Without an index, one query could run for too long, so the table is searched in chunks.
	pending := l.filtered(l.unpublishedSQL(), "("+notIgnored(l.settings, l.byID.Layout().Columns)+")")
	err = rowscan.Search(ctx, c.Conn, l.Described, pending, nil, func(from string) (err error) {
		rows = nil
		statement := fmt.Sprintf("SELECT %s%s LIMIT %d", strings.Join(l.byID.KeyExpressions(), ", "), from, maxRouted)
		err = c.eachRow(ctx, statement, func(key [][]byte) error {
			id, err := l.byID.IDOf(key)
			rows = append(rows, dueRow{id: id})
			return err
		})
		if err == nil {
			rows, err = o.withoutIgnored(ctx, c, l, rows)
		}
		if err == nil && len(rows) > 0 {
			return rowscan.ErrStop
		}
		return err
	})
	return rows, err
}
