package outboxread

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/table/rowscan"
)

const (
	// closingDelay is how long after its end a partition by time may still get rows, from a clock that is behind or
	// was set back.
	closingDelay = time.Hour
	// statementWait is how long the statements that were running may take to end.
	statementWait = 10 * time.Second
)

var (
	partitionExpression = regexp.MustCompile(
		"(?i)^\\s*(?:(to_days|to_seconds|unix_timestamp|year)\\s*\\(\\s*)?(?:`([^`]+)`|(\\w+))\\s*\\)?\\s*$")
	partitionBound = regexp.MustCompile(`^(-?\d+|'[\d :.-]+'|MAXVALUE)$`)
)

// Partition is one range of a partitioned table.
type Partition struct {
	// OpenReason says why it may get more rows than a SELECT shows now. It is empty if it cannot.
	OpenReason string

	table            *Table
	name             string
	function, column string // of the partitioning expression; function may be empty
	end              string // SQL literal, or MAXVALUE
}

// Partition looks up a partition by range of an AUTO_INCREMENT or time column, and finds out whether it is closed.
func (r *Reader) Partition(ctx context.Context, t *Table, name string) (*Partition, error) {
	c, err := mysqlconn.Dial(ctx, r.Login)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	p := &Partition{table: t, name: name}
	err = p.loadDefinition(ctx, c)
	// In this order, each step covers the rows that were on their way during the one before.
	if err == nil {
		p.OpenReason, err = p.checkUpperBound(ctx, c)
	}
	if err == nil && p.OpenReason == "" && r.Binlog == nil { // in binlog mode, such a row is published even if it is dropped
		p.OpenReason, err = awaitStatements(ctx, c)
	}
	if err == nil && p.OpenReason == "" {
		p.OpenReason, err = p.checkCommitted(ctx, c, r.Meter)
	}
	if err != nil {
		return nil, fmt.Errorf("table %s: %w", t.Name, err)
	}
	return p, nil
}

func (p *Partition) tableCondition() string {
	return "TABLE_SCHEMA = " + sqlname.Literal(p.table.Name.Schema) + " AND TABLE_NAME = " +
		sqlname.Literal(p.table.Name.Name)
}

func (p *Partition) loadDefinition(ctx context.Context, c *mysqlconn.Conn) error {
	rows, err := c.Rows(ctx, queryTimeout, "SELECT DISTINCT PARTITION_ORDINAL_POSITION, PARTITION_NAME, PARTITION_METHOD, "+
		"PARTITION_EXPRESSION, PARTITION_DESCRIPTION FROM information_schema.PARTITIONS WHERE "+p.tableCondition()+
		" AND PARTITION_NAME IS NOT NULL ORDER BY 1")
	if err != nil {
		return err
	}
	i := slices.IndexFunc(rows, func(row []string) bool { return strings.EqualFold(row[1], p.name) })
	if i < 0 {
		return fmt.Errorf("the table has no partition %.64q; correct --partition or --table", p.name)
	}
	m := partitionExpression.FindStringSubmatch(rows[i][3])
	unusual := func(row []string) bool { return !partitionBound.MatchString(row[4]) }
	if m == nil || !strings.HasPrefix(rows[i][2], "RANGE") || slices.ContainsFunc(rows, unusual) {
		return errUnsupportedPartitioning
	}
	p.function = m[1]
	p.column = m[2] + m[3]
	p.end = rows[i][4]
	return nil
}

var errUnsupportedPartitioning = errors.New("--partition needs RANGE partitions by an AUTO_INCREMENT column or by a time column")

// checkUpperBound says why new rows can still fall into the partition.
func (p *Partition) checkUpperBound(ctx context.Context, c *mysqlconn.Conn) (openReason string, err error) {
	described, err := catalog.Describe(ctx, c, queryTimeout, p.table.Name)
	if err != nil {
		return "", err
	}
	column := described.Column(p.column)
	if column == nil {
		return "", errUnsupportedPartitioning
	}
	offset := time.Duration(0)
	unix := !column.AutoIncrement && p.isUnixTime(column)
	switch {
	case column.AutoIncrement, column.DataType == "timestamp", unix:
	case column.DataType == "datetime", column.DataType == "date":
		offset = minZoneOffset
		if p.table.Policy.Zone != nil {
			offset = offsetAt(time.Now(), p.table.Policy.Zone)
		}
	default:
		return "", errUnsupportedPartitioning
	}
	if p.end == "MAXVALUE" {
		return "it has no upper bound, so new rows can always be added to it", nil
	}
	pastEndQuery := fmt.Sprintf("SELECT 1 FROM DUAL WHERE %s(UTC_TIMESTAMP() + INTERVAL %d SECOND) >= %s",
		p.function, (offset-closingDelay)/time.Second, p.end)
	openReason = "new rows can be added to it until an hour after its upper bound"
	switch {
	case column.AutoIncrement:
		pastEndQuery = fmt.Sprintf("SELECT 1 FROM %s WHERE %s >= %s LIMIT 1",
			sqlname.QuoteTable(p.table.Name), sqlname.Quote(p.column), p.end)
		openReason = "new rows can still be added to it, because no later partition has a row yet"
	case unix:
		end, _ := strconv.ParseInt(p.end, 10, 64)
		pastEndQuery = fmt.Sprintf("SELECT 1 FROM DUAL WHERE UNIX_TIMESTAMP() - %d > %d",
			closingDelay/time.Second, unixMicros(max(end, 0))/1e6)
	case column.DataType != "timestamp" && p.table.Policy.Zone == nil:
		openReason += " in every time zone, or in that of poll.time_zone if you set it"
	}
	if rows, err := c.Rows(ctx, queryTimeout, pastEndQuery); err != nil || len(rows) > 0 {
		return "", err
	}
	return openReason, nil
}

// isUnixTime reports whether the partitions are by an integer that is the table's time column, as for a time range.
func (p *Partition) isUnixTime(c *catalog.Column) bool {
	isTime := strings.EqualFold(c.Name, p.table.CreatedAt) || strings.EqualFold(c.Name, p.table.Timestamp)
	return isTime && p.function == "" && (c.DataType == "int" || c.DataType == "bigint")
}

// awaitStatements waits for the writing statements that are running now. One of them may have drawn an id or a time
// without having inserted its row.
func awaitStatements(ctx context.Context, c *mysqlconn.Conn) (openReason string, err error) {
	const refresh = 250 * time.Millisecond // InnoDB keeps this list while it is read every 100 ms
	var running [][]string
	for i := range statementWait / refresh {
		if err := backoff.Sleep(ctx, refresh); err != nil {
			return "", err
		}
		now, err := c.Rows(ctx, queryTimeout, "SELECT trx_mysql_thread_id, trx_id FROM information_schema.INNODB_TRX "+
			"WHERE trx_query IS NOT NULL AND trx_tables_locked > 0")
		if mysqlconn.HasCode(err, mysqlconn.CodeNoPrivilege) {
			return "a running INSERT may still add a row, and the MySQL account cannot see other accounts' statements; " +
				"grant it PROCESS", nil
		} else if err != nil {
			return "", err
		}
		if i > 0 {
			now = slices.DeleteFunc(now, func(a []string) bool {
				return !slices.ContainsFunc(running, func(b []string) bool { return slices.Equal(a, b) })
			})
		}
		running = now
		if len(running) == 0 {
			return "", nil
		}
	}
	return "connection " + running[0][0] + " is running a long statement that may still add a row", nil
}

// checkCommitted compares an uncommitted read of each window of the partition with a later committed one.
func (p *Partition) checkCommitted(ctx context.Context, c *mysqlconn.Conn, m *rowscan.Meter) (openReason string, err error) {
	plan, err := rowscan.OpenPlan(ctx, c, p.table.Name, "")
	if err != nil {
		return "", err
	}
	walk := rowscan.Walk{Plan: plan.InPartition(p.name), Meter: m}
	err = walk.Each(ctx, c, nil, func(from string) error {
		sum := "SELECT CONCAT(COUNT(*), ' ', BIT_XOR(CRC32(" + sqlname.Quote(p.column) + ")))" + from
		uncommitted, err := rowscan.QueryUncommitted(ctx, c, sum)
		if err != nil {
			return err
		}
		if committed, err := c.Query(ctx, queryTimeout, sum); err != nil || committed == uncommitted {
			return err
		}
		openReason = "an open transaction has written rows to it, or rows are being deleted"
		return rowscan.ErrStop
	})
	return openReason, err
}
