package catalog

import (
	"context"
	"fmt"
	"time"

	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/servercheck"
)

// MatchingTables returns the tables that match a pattern now, sorted by name. It finds only tables on which the user
// has a privilege. With fold, case is ignored. It blocks up to timeout.
func MatchingTables(
	ctx context.Context, c *mysqlconn.Conn, timeout time.Duration, pattern TableName, fold bool,
) ([]TableName, error) {
	var out []TableName
	err := EachTable(ctx, c, timeout, func(t TableName) {
		if pattern.Matches([]byte(t.Schema), []byte(t.Name), fold) {
			out = append(out, t)
		}
	})
	if err != nil {
		return nil, fmt.Errorf("listing the tables that match %s: %w", pattern, err)
	}
	return out, nil
}

// EachTable visits the tables that the user can see, sorted by name.
func EachTable(ctx context.Context, c *mysqlconn.Conn, timeout time.Duration, visit func(TableName)) error {
	rows, err := c.Rows(ctx, timeout, "SELECT TABLE_SCHEMA, TABLE_NAME FROM information_schema.TABLES "+
		"WHERE "+servercheck.BaseTables+" ORDER BY TABLE_SCHEMA, TABLE_NAME")
	for _, r := range rows {
		visit(TableName{Schema: r[0], Name: r[1]})
	}
	return err
}
