package audit

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/checks"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/table/rowscan"
	"outbox-relay/relay"
)

const (
	statementTimeout = 30 * time.Second
	// maxWalkedTables bounds the cursors in a checkpoint.
	maxWalkedTables = 1000
)

// walkKey is the indexed column along which the new rows of a table are found.
type walkKey struct {
	column          string // empty if there is none
	isAutoIncrement bool   // it is AUTO_INCREMENT, and otherwise a time
	hasCreatedAt    bool   // the table has a created_at that no update changes
	whyNoColumn     string // there is none
	tableIsAbsent   bool   // neither is there a table that can be read
	// extraKeyColumns are the columns that tell rows with the same id apart.
	extraKeyColumns []string
	lookedUpAt      time.Time // when it was looked up
}

// findWalkKey chooses the key of a table. walked is the number of tables that have got one. A time will not do for polling:
// clocks go back, and only the binlog shows the rows that a walk then misses.
func findWalkKey(ctx context.Context, c *mysqlconn.Conn, t *outboxread.Table, polling bool, walked int) (walkKey, error) {
	switch {
	case polling && t.Policy.Action == outbox.Delete:
		return walkKey{whyNoColumn: "polling with action: delete leaves nothing to audit"}, nil
	case walked >= maxWalkedTables:
		return walkKey{whyNoColumn: fmt.Sprintf("the audit reads at most %d tables", maxWalkedTables)}, nil
	}
	plan, err := rowscan.NewPlan(ctx, c, t.Name, "")
	switch {
	case errors.Is(err, rowscan.ErrNoKey):
		return walkKey{whyNoColumn: "it has no primary key"}, nil
	case err != nil:
		return walkKey{}, err
	case plan == nil:
		return walkKey{whyNoColumn: "it does not exist, or the relay's user has no SELECT privilege on it", tableIsAbsent: true}, nil
	}
	return chooseWalkKey(plan, t.CreatedAt, polling), nil
}

// chooseWalkKey prefers an AUTO_INCREMENT column to the column createdAt. Either must begin an index.
func chooseWalkKey(plan *rowscan.Plan, createdAt string, polling bool) walkKey {
	t := plan.Described()
	var extraColumns []string
	if id := t.Column("id"); !isWalkable(id) || !id.AutoIncrement {
		extraColumns = slices.DeleteFunc(plan.KeyNames(), func(name string) bool { return strings.EqualFold(name, "id") })
	}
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

// isWalkable reports whether a column exists, and holds integers or times that the server does not update.
func isWalkable(c *catalog.Column) bool {
	return c != nil && !c.OnUpdate && slices.Contains(walkableTypes, c.DataType)
}

// coverage describes what the audit reads of a table.
func (k walkKey) coverage(table binlog.TableName, rows *outboxread.Reader) relay.AuditTable {
	t := relay.AuditTable{Table: table.String(), Covered: true}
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

// Check returns what the audit would cover. It warns unless the table itself is read, on the primary.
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
