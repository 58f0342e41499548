package catalog

import (
	"context"
	"strconv"
	"time"

	"outbox-relay/internal/mysql/mysqlconn"
)

// NextID returns the AUTO_INCREMENT value of a table's next row, or 0 if it has none. It turns off the session's cache
// of statistics.
func NextID(ctx context.Context, c *mysqlconn.Conn, timeout time.Duration, name TableName) (uint64, error) {
	if _, err := c.Rows(ctx, timeout, "/*!80003 SET SESSION information_schema_stats_expiry = 0 */"); err != nil {
		return 0, err
	}
	text, err := c.Query(ctx, timeout,
		"SELECT IFNULL(MIN(AUTO_INCREMENT), 0) FROM information_schema.TABLES WHERE "+isTable(name))
	if err != nil {
		return 0, err
	}
	return strconv.ParseUint(text, 10, 64)
}

// Created returns the second in which a table was created, or 1970 if that is unknown. An ALTER can renew it.
func Created(ctx context.Context, c *mysqlconn.Conn, timeout time.Duration, name TableName) (time.Time, error) {
	text, err := c.Query(ctx, timeout,
		"SELECT IFNULL(UNIX_TIMESTAMP(MIN(CREATE_TIME)), 0) FROM information_schema.TABLES WHERE "+isTable(name))
	if err != nil {
		return time.Time{}, err
	}
	seconds, err := strconv.ParseInt(text, 10, 64)
	return time.Unix(seconds, 0), err
}
