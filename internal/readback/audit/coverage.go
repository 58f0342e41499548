package audit

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/checks"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/status"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/table/rowscan"
)

// To find a table's new rows without scanning the whole table, the audit needs an indexed column whose values grow with
// each INSERT. Reading a table along that column is called a walk. This file chooses the column. The choice depends on
// the source's mode:
//   - In binlog mode, the column is an AUTO_INCREMENT column if possible, and otherwise the creation time. A table with
//     neither is audited only through the binlog, so a row that bypasses the binlog goes unnoticed.
//   - In poll mode, only an AUTO_INCREMENT column will do. A table without one is not audited at all. Nor is a table
//     with action: delete, because its published rows are gone.
//
// The creation time is the column that poll.created_at names, or else created_at.
//
// pass.planWalk makes this choice for the running audit. Check makes the same choice for "outbox-relay check".

const (
	// statementTimeout limits each SQL statement of the audit.
	statementTimeout = 30 * time.Second
	// maxWalkedTables is the most tables that are walked. Each needs a cursor in the checkpoint, whose size is limited.
	maxWalkedTables = 1000
	// keyOrder is the orderBy of a rowscan.Plan that reads a table in the order of its key.
	keyOrder = ""
)

// walkKey describes the column along which a table is walked, or why the table has no such column.
type walkKey struct {
	column          string // empty if the table cannot be walked
	isAutoIncrement bool   // column is AUTO_INCREMENT; otherwise it is the creation time
	hasCreatedAt    bool   // the creation time is usable (isWalkable), although it may have no index
	whyNoColumn     string // the reason why column is empty, for messages
	tableIsAbsent   bool   // the table does not exist, or the account may not read it
	// extraKeyColumns are the columns of the table's key other than "id". The audit appends their values to a row's id, so
	// that the id identifies one row. Rows from the binlog need that too, so chooseWalkKey sets the list even if column is
	// empty. The list is empty if "id" is AUTO_INCREMENT.
	extraKeyColumns []string
	lookedUpAt      time.Time // set by pass.planWalk, so that a cached choice can expire
}

// findWalkKey looks up a table's indexes and chooses its walkKey. walked is the number of tables that already have a
// walk. A table that cannot be walked is not an error: its walkKey has an empty column.
func findWalkKey(ctx context.Context, c *mysqlconn.Conn, t *outboxread.Table,
	polling bool, walked int) (walkKey, error) {
	switch {
	case polling && t.Policy.Action == outbox.Delete:
		return walkKey{whyNoColumn: "polling with action: delete leaves nothing to audit"}, nil
	case walked >= maxWalkedTables:
		return walkKey{whyNoColumn: fmt.Sprintf("the audit reads at most %d tables", maxWalkedTables)}, nil
	}

	// NewPlan returns nil without an error if the account cannot see the table.
	plan, err := rowscan.NewPlan(ctx, c, t.Name, keyOrder)

	switch {
	case errors.Is(err, rowscan.ErrNoKey):
		return walkKey{whyNoColumn: "it has no primary key"}, nil
	case err != nil:
		return walkKey{}, err
	case plan == nil:
		return walkKey{whyNoColumn: "it does not exist, or the relay's user has no SELECT privilege on it",
			tableIsAbsent: true}, nil
	}
	return chooseWalkKey(plan, t.CreatedAt, polling), nil
}

// chooseWalkKey prefers an AUTO_INCREMENT column to the time column named createdAt. Either must be the first column of
// an index.
//
// Poll mode cannot use a time column. A clock can go back, which puts new rows behind the point that the audit has
// reached, and only the binlog would still show those rows.
func chooseWalkKey(plan *rowscan.Plan, createdAt string, polling bool) walkKey {
	t := plan.Described()
	// An AUTO_INCREMENT column named "id" identifies a row alone. Any other "id" may be absent or have duplicates, so the
	// other columns of the key are needed too.
	var extraColumns []string
	if id := t.Column("id"); !isWalkable(id) || !id.AutoIncrement {
		extraColumns = slices.DeleteFunc(plan.KeyNames(), func(name string) bool { return strings.EqualFold(name, "id") })
	}

	// created is nil if the table has no such column. A walk by AUTO_INCREMENT also needs hasCreatedAt, because the walk
	// looks up the creation time of the row with a given id (tableWalk.createdAtOf).
	created := t.Column(createdAt)
	hasCreatedAt := isWalkable(created)
	for _, c := range t.Columns {
		if c.AutoIncrement && isWalkable(&c) && t.BeginsIndex(c.Name) {
			return walkKey{column: c.Name, isAutoIncrement: true, hasCreatedAt: hasCreatedAt, extraKeyColumns: extraColumns}
		}
	}
	switch {
	case polling:
		return walkKey{whyNoColumn: "it has no AUTO_INCREMENT key", extraKeyColumns: extraColumns}
	case hasCreatedAt && t.BeginsIndex(created.Name):
		return walkKey{column: created.Name, hasCreatedAt: true, extraKeyColumns: extraColumns}
	}

	why := "it has neither an AUTO_INCREMENT key nor an index that begins with " + createdAt
	if created == nil {
		why = "it has neither an AUTO_INCREMENT key nor an indexed time column that poll.created_at names"
	}
	return walkKey{whyNoColumn: why, extraKeyColumns: extraColumns}
}

var walkableTypes = []string{"tinyint", "smallint", "mediumint", "int", "bigint", "datetime", "timestamp"}

// isWalkable reports whether a column exists, contains integers or times, and has no ON UPDATE clause. With that
// clause, an UPDATE would move a row to another point of the walk. The caller must still check that the column has an
// index.
func isWalkable(c *catalog.Column) bool {
	return c != nil && !c.OnUpdate && slices.Contains(walkableTypes, c.DataType)
}

// coverage describes, for "status" and "check", how the audit covers a table: by a walk and the binlog, by only one of
// the two, or not at all.
func (k walkKey) coverage(table catalog.TableName, rows *outboxread.Reader) status.AuditTable {
	t := status.AuditTable{Table: table.String(), Covered: true}
	switch {
	case k.column != "" && rows.Binlog != nil:
		t.Coverage = "reads the table in order of " + k.column + ", and the binlog for deleted rows"
	case k.column != "":
		t.Coverage = "reads the table in order of " + k.column
	case rows.Binlog != nil:
		t.BinlogOnly = true
		t.Coverage = "only the rows in the binlog, because " + k.whyNoColumn
	default:
		t.Covered, t.Coverage = false, "not covered, because "+k.whyNoColumn
	}

	if rows.Replica && t.Covered {
		t.Coverage += "; the audit reads a replica, so it cannot check rows that never reach that replica"
	}
	return t
}

// Check returns one result for each table, which describes how the audit would cover it. The result is a warning if the
// table cannot be walked, or if the audit would read from a replica.
func Check(ctx context.Context, rows *outboxread.Reader) (results []checks.Result, err error) {
	c, err := mysqlconn.Dial(ctx, rows.Login)
	if err != nil {
		return nil, err
	}
	defer c.Close()

	walked := 0
	for i := range rows.Tables {
		t := &rows.Tables[i]
		key, err := findWalkKey(ctx, c, t, rows.Binlog == nil, walked)
		if err != nil {
			return nil, fmt.Errorf("table %s: %w", t.Name, err)
		}
		if key.column != "" {
			walked++
		}

		r := checks.New(checks.OK, checks.CoverageOf, t.Name.String(), key.coverage(t.Name, rows).Coverage)
		if key.column == "" || rows.Replica {
			r.State, r.Steps = checks.Warning, problem.Hint("see docs/run/audit.md")
		}
		results = append(results, r)
	}
	return results, nil
}
