package rowscan

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"strings"

	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/sqlname"
)

// access is how the server would read one table, as EXPLAIN shows it.
type access struct {
	kind  string // the column "type"; empty if no row can match
	index string
	rows  int64 // an estimate of those examined
	extra string
}

// explain returns how the server would run a SELECT. It returns nil if the statement reads several tables or is wrong.
func explain(ctx context.Context, c *mysqlconn.Conn, statement string) (*access, error) {
	rows, err := c.Rows(ctx, responseTimeout, "EXPLAIN FORMAT=TRADITIONAL "+statement)
	if err != nil && (!mysqlconn.Refused(err) || mysqlconn.LockConflict(err)) {
		return nil, err
	}
	if len(rows) != 1 {
		return nil, nil
	}
	row := rows[0]
	const mariaDBColumns, mysqlColumns = 10, 12
	switch len(row) {
	case mariaDBColumns:
	case mysqlColumns: // with "partitions" and "filtered"
		row = slices.Concat(row[:3], row[4:10], row[11:])
	default:
		return nil, nil
	}
	const kind, index, examined, extra = 3, 5, 8, 9
	a := &access{kind: row[kind], index: row[index], extra: row[extra]}
	a.rows, _ = strconv.ParseInt(row[examined], 10, 64) // NULL if no row can match
	return a, nil
}

// Examined estimates how many rows the server reads to find those that meet a condition, which may be empty. It returns
// 0 if the server cannot tell.
func Examined(ctx context.Context, c *mysqlconn.Conn, table catalog.TableName, condition string) (int64, error) {
	a, err := explain(ctx, c, "SELECT 1 FROM "+sqlname.QuoteTable(table)+" WHERE ("+cmp.Or(condition, "TRUE")+"\n)")
	if a == nil {
		return 0, err
	}
	return a.rows, nil
}

// isShort reports whether an index leads to at most a window of rows. The server counts a range by looking into the
// index, but it estimates a skip scan from statistics that may be old.
func (a *access) isShort() bool {
	return slices.Contains([]string{"", "const", "ref", "ref_or_null", "range"}, a.kind) && a.rows <= maxWindow &&
		!strings.Contains(a.extra, "skip scan")
}

// shortcut returns the plan with the index that finds the rows for some conditions in one statement, or nil if there
// is none. That index need not have the order of the key.
func (p *Plan) shortcut(ctx context.Context, c *mysqlconn.Conn, conditions []string) (*Plan, error) {
	a, err := explain(ctx, c, "SELECT 1"+p.along("").from()+where(conditions))
	if a == nil || !a.isShort() {
		return nil, err
	}
	return p.along(a.index), nil
}
