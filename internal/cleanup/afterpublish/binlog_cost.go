package afterpublish

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/table/outbox"
)

// This file estimates, for the output of the check command, how much marking or deleting a row adds to the binlog. With
// binlog_row_image=FULL, an UPDATE logs the whole row twice (before and after), and a DELETE logs it once. So marking a
// 2 kB row adds 4 kB to the binlog, which operators may not expect. The estimate uses the average size of the table's
// newest rows.

const (
	// maxCostEstimates limits the number of tables for which Check makes an estimate, since each takes a query.
	maxCostEstimates = 20
	// sampledRows is the number of rows whose sizes are averaged.
	sampledRows = 100
	// largeRowBytes is the average row size from which the text suggests minimal_row_image.
	largeRowBytes = 300
)

// binlogCostText returns the estimate for table t, as a clause that starts with "; " and continues a sentence. It
// returns "" if the binlog does not get whole rows, or if their size cannot be determined.
func (t *Table) binlogCostText(ctx context.Context, c *mysqlconn.Conn) string {
	// With minimal_row_image the relay's writes do not log whole rows, and without an action there are no writes.
	if t.Policy.MinimalRowImage || t.Policy.Action == outbox.None {
		return ""
	}

	sizes := quote.Join(t.Stored, " + ", func(c *event.Column) string {
		return "IFNULL(OCTET_LENGTH(" + sqlname.Quote(c.Name) + "), 0)"
	})
	newest := outbox.List(t.Key, func(c *event.Column) string { return sqlname.Quote(c.Name) + " DESC" })
	rows, err := c.Rows(ctx, statementTimeout, fmt.Sprintf(
		"SELECT ROUND(AVG(size)), @@log_bin AND @@binlog_row_image = 'FULL' AND @@binlog_format = 'ROW', @@version "+
			"FROM (SELECT %s size FROM %s ORDER BY %s LIMIT %d) sample", sizes, t.ByKey(), newest, sampledRows))
	// The second column is "1" if the server logs whole rows.
	if err != nil || len(rows) != 1 || rows[0][1] != "1" {
		return ""
	}

	size, _ := strconv.Atoi(rows[0][0]) // 0 for an empty table
	return costText(t.Policy.Action, size, rows[0][2])
}

// costText formats the estimate for rows of size bytes. version is the server's @@version.
func costText(action outbox.Action, size int, version string) string {
	if size == 0 {
		return ""
	}

	what, logged := "marking a row writes it to the binlog twice", 2*size
	if action == outbox.Delete {
		what, logged = "deleting a row writes it to the binlog again", size
	}
	text := fmt.Sprintf("; %s, which adds about %.1f kB to the binlog", what, max(float64(logged)/1000, 0.1))

	// Google Cloud SQL does not grant the privilege that minimal_row_image needs, so the setting is not suggested there.
	const cloudSQL = "-google"
	if size >= largeRowBytes && !strings.Contains(version, cloudSQL) {
		text += " (after_publish.minimal_row_image: true avoids nearly all of that; it needs one more privilege, " +
			"and the binlog's other readers must accept it)"
	}
	return text
}
