package afterpublish

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/table/outbox"
)

const (
	// maxCostEstimates is of how many tables a check says what their cleanup costs.
	maxCostEstimates = 20
	sampledRows      = 100
	// largeRowBytes is the size from which minimal_row_image is worth offering.
	largeRowBytes = 300
)

// binlogCostText says what a mark or a delete adds to the binlog, as a clause that continues a sentence. It returns "" if
// whole rows are not logged, or their size is unknown.
func (t *Table) binlogCostText(ctx context.Context, c *mysqlconn.Conn) string {
	if t.Policy.MinimalRowImage || t.Policy.Action == outbox.None {
		return ""
	}
	sizes := outbox.Join(t.Stored, " + ", func(c *event.Column) string {
		return "IFNULL(OCTET_LENGTH(" + sqlname.Quote(c.Name) + "), 0)"
	})
	newest := outbox.List(t.Key, func(c *event.Column) string { return sqlname.Quote(c.Name) + " DESC" })
	rows, err := c.Rows(ctx, statementTimeout, fmt.Sprintf(
		"SELECT ROUND(AVG(size)), @@log_bin AND @@binlog_row_image = 'FULL' AND @@binlog_format = 'ROW', @@version "+
			"FROM (SELECT %s size FROM %s ORDER BY %s LIMIT %d) sample", sizes, t.ByKey(), newest, sampledRows))
	if err != nil || len(rows) != 1 || rows[0][1] != "1" {
		return ""
	}
	size, _ := strconv.Atoi(rows[0][0]) // 0 for an empty table
	return costText(t.Policy.Action, size, rows[0][2])
}

func costText(action outbox.Action, size int, version string) string {
	if size == 0 {
		return ""
	}

	what, logged := "marking a row writes it to the binlog twice", 2*size
	if action == outbox.Delete {
		what, logged = "deleting a row writes it to the binlog again", size
	}
	text := fmt.Sprintf("; %s, which adds about %.1f kB to the binlog", what, max(float64(logged)/1000, 0.1))

	const cloudSQL = "-google" // it does not give the privilege
	if size >= largeRowBytes && !strings.Contains(version, cloudSQL) {
		text += " (after_publish.minimal_row_image: true avoids nearly all of that; it needs one more privilege, " +
			"and the binlog's other readers must accept it)"
	}
	return text
}
