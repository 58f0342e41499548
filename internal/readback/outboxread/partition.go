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

// An operator can remove old outbox rows by dropping a partition of the table, after checking with verify --partition
// that Kafka has all of the partition's rows. That check is incomplete if the partition can still get rows that SELECT
// does not show yet. This file finds out whether that is possible. If it is, the partition is called open.
//
// For example, a partition has the ids below 1000. Reader.Partition checks three cases, in this order:
//  1. checkUpperBound: a new row may get an id below 1000, until a row with an id of 1000 or more exists.
//  2. awaitStatements: a running INSERT may have been assigned id 999 without having written its row.
//  3. checkCommitted: a transaction may have written row 999 without having committed.
//
// Only the values of two kinds of column are known to grow, so the table must be partitioned by one of them:
//   - An AUTO_INCREMENT column.
//   - A time column, which is a TIMESTAMP, a DATETIME, a DATE, or an integer with a Unix time (isUnixTime). Case 1 then
//     lasts until closingDelay after the upper bound.

const (
	// closingDelay is how long a partition by time counts as open after its upper bound. Rows may still arrive from a
	// machine whose clock is behind or was set back.
	closingDelay = time.Hour
	// statementWait is how long awaitStatements waits for running statements to end.
	statementWait = 10 * time.Second
)

var (
	// partitionExpression matches a column name, alone or inside one of four time functions. Group 1 is the function. The
	// column is group 2 if it is quoted, and otherwise group 3.
	partitionExpression = regexp.MustCompile(
		"(?i)^\\s*(?:(to_days|to_seconds|unix_timestamp|year)\\s*\\(\\s*)?(?:`([^`]+)`|(\\w+))\\s*\\)?\\s*$")
	// partitionBound matches the supported upper bounds: an integer, a quoted date or time, and MAXVALUE.
	partitionBound = regexp.MustCompile(`^(-?\d+|'[\d :.-]+'|MAXVALUE)$`)
)

// Partition describes one partition of a table that is partitioned by RANGE.
type Partition struct {
	// OpenReason explains to the user why the partition may still get rows that SELECT does not show yet. It is empty if
	// the partition cannot get any more rows.
	OpenReason string

	table            *Table
	name             string
	function, column string // the parts of the partitioning expression; function may be empty
	end              string // the exclusive upper bound, as an SQL literal or MAXVALUE
}

// Partition looks up the named partition of t, and finds out whether it is open. It returns an error unless the table
// is partitioned by RANGE of an AUTO_INCREMENT column or a time column. It can block for statementWait, and then reads
// the whole partition twice.
func (r *Reader) Partition(ctx context.Context, t *Table, name string) (*Partition, error) {
	c, err := mysqlconn.Dial(ctx, r.Login)
	if err != nil {
		return nil, err
	}
	defer c.Close()

	p := &Partition{table: t, name: name}
	err = p.loadDefinition(ctx, c)

	// The checks follow the stages of an INSERT, so a row that moves on during one check is caught by the next check.
	if err == nil {
		p.OpenReason, err = p.checkUpperBound(ctx, c)
	}
	// The wait is needed only in poll mode, where r.Binlog is nil. In binlog mode, the relay publishes a late row from the
	// binlog even if the row's partition has been dropped.
	if err == nil && p.OpenReason == "" && r.Binlog == nil {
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

// tableCondition returns the SQL condition that selects the partition's table in information_schema.
func (p *Partition) tableCondition() string {
	return "TABLE_SCHEMA = " + sqlname.Literal(p.table.Name.Schema) + " AND TABLE_NAME = " +
		sqlname.Literal(p.table.Name.Name)
}

// loadDefinition sets p.function, p.column and p.end from the server's definition of the partition.
func (p *Partition) loadDefinition(ctx context.Context, c *mysqlconn.Conn) error {
	rows, err := c.Rows(ctx, queryTimeout,
		"SELECT DISTINCT PARTITION_ORDINAL_POSITION, PARTITION_NAME, PARTITION_METHOD, "+
			"PARTITION_EXPRESSION, PARTITION_DESCRIPTION FROM information_schema.PARTITIONS WHERE "+p.tableCondition()+
			" AND PARTITION_NAME IS NOT NULL ORDER BY 1")
	if err != nil {
		return err
	}

	i := slices.IndexFunc(rows, func(row []string) bool { return strings.EqualFold(row[1], p.name) })
	if i < 0 {
		return fmt.Errorf("the table has no partition %.64q; correct --partition or --table", p.name)
	}

	// The partition must have a supported expression (row[3]) and the method RANGE or RANGE COLUMNS (row[2]), and every
	// partition of the table must have a supported bound (row[4]). The patterns also make it safe for checkUpperBound to
	// put p.function and p.end into SQL without quoting.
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

var errUnsupportedPartitioning = errors.New(
	"--partition needs RANGE partitions by an AUTO_INCREMENT column or by a time column")

// checkUpperBound returns a reason if new rows can still fall below the partition's upper bound, and otherwise "".
func (p *Partition) checkUpperBound(ctx context.Context, c *mysqlconn.Conn) (openReason string, err error) {
	described, err := catalog.Describe(ctx, c, queryTimeout, p.table.Name)
	if err != nil {
		return "", err
	}
	column := described.Column(p.column)
	if column == nil {
		return "", errUnsupportedPartitioning
	}

	// Check that the column's type is supported, and find the UTC offset of its values. A TIMESTAMP needs no offset,
	// because every connection has the time zone UTC. A DATETIME or DATE is in the zone of poll.time_zone (Policy.Zone).
	// If that is not set, assume the westernmost zone, whose clocks reach the upper bound last.
	offset := time.Duration(0)
	isUnix := !column.AutoIncrement && p.isUnixTime(column)
	switch {
	case column.AutoIncrement, column.DataType == "timestamp", isUnix:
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

	// pastEndQuery returns a row if new rows are certain to fall into a later partition. This first form is for a
	// TIMESTAMP, DATETIME or DATE. It applies the partitioning function, if any, to the value that a row would have had
	// closingDelay ago. The switch replaces the query for the other columns.
	pastEndQuery := fmt.Sprintf("SELECT 1 FROM DUAL WHERE %s(UTC_TIMESTAMP() + INTERVAL %d SECOND) >= %s",
		p.function, (offset-closingDelay)/time.Second, p.end)
	openReason = "new rows can be added to it until an hour after its upper bound"
	switch {
	case column.AutoIncrement:
		pastEndQuery = fmt.Sprintf("SELECT 1 FROM %s WHERE %s >= %s LIMIT 1",
			sqlname.QuoteTable(p.table.Name), sqlname.Quote(p.column), p.end)
		openReason = "new rows can still be added to it, because no later partition has a row yet"
	case isUnix:
		// The bound of an integer column is an integer, because MAXVALUE was handled above.
		end, _ := strconv.ParseInt(p.end, 10, 64)
		pastEndQuery = fmt.Sprintf("SELECT 1 FROM DUAL WHERE UNIX_TIMESTAMP() - %d > %d",
			closingDelay/time.Second, unixMicros(max(end, 0))/1e6)
	// The zone of a DATETIME or DATE is not configured, so the westernmost zone was assumed above.
	case column.DataType != "timestamp" && p.table.Policy.Zone == nil:
		openReason += " in every time zone, or in that of poll.time_zone if you set it"
	}

	if rows, err := c.Rows(ctx, queryTimeout, pastEndQuery); err != nil || len(rows) > 0 {
		return "", err
	}
	return openReason, nil
}

// isUnixTime reports whether the table is partitioned directly by an integer column that is also the table's time
// column. The values are then Unix times in seconds, milliseconds, microseconds or nanoseconds. unixMicros infers the
// unit from the size of a value.
func (p *Partition) isUnixTime(c *catalog.Column) bool {
	isTime := strings.EqualFold(c.Name, p.table.CreatedAt) || strings.EqualFold(c.Name, p.table.Timestamp)
	return isTime && p.function == "" && (c.DataType == "int" || c.DataType == "bigint")
}

// awaitStatements waits until the writing statements that are currently running have ended. Such a statement may
// already have been assigned an id or a time in the partition, without having inserted its row. The result is a reason
// if a statement is still running after statementWait, or if the account is not allowed to see the statements.
//
// INNODB_TRX does not name tables, so the function waits for every transaction on the server that runs a statement
// (trx_query) and has locks in some table (trx_tables_locked).
func awaitStatements(ctx context.Context, c *mysqlconn.Conn) (openReason string, err error) {
	// InnoDB refreshes INNODB_TRX only if the table has not been read for 100 ms, so faster polling would see old data.
	const refresh = 250 * time.Millisecond
	var running [][]string
	for i := range statementWait / refresh {
		if err := backoff.Sleep(ctx, refresh); err != nil {
			return "", err
		}

		listed, err := c.Rows(ctx, queryTimeout, "SELECT trx_mysql_thread_id, trx_id FROM information_schema.INNODB_TRX "+
			"WHERE trx_query IS NOT NULL AND trx_tables_locked > 0")
		if mysqlconn.HasCode(err, mysqlconn.CodeNoPrivilege) {
			return "a running INSERT may still add a row, and the MySQL account cannot see other accounts' statements; " +
				"grant it PROCESS", nil
		} else if err != nil {
			return "", err
		}

		// Keep only the transactions that every poll has listed. A statement that started after the first poll does not
		// matter, because checkUpperBound has shown that its rows fall into a later partition.
		if i > 0 {
			listed = slices.DeleteFunc(listed, func(a []string) bool {
				return !slices.ContainsFunc(running, func(b []string) bool { return slices.Equal(a, b) })
			})
		}
		running = listed
		if len(running) == 0 {
			return "", nil
		}
	}
	return "connection " + running[0][0] + " is running a long statement that may still add a row", nil
}

// checkCommitted returns a reason if an open transaction has written rows to the partition, and otherwise "". It goes
// through the partition in key ranges, and computes a count and a checksum of each range twice: first including
// uncommitted rows, and then with committed rows only. The results differ if a row is still uncommitted, and also if
// rows were deleted between the two queries.
func (p *Partition) checkCommitted(
	ctx context.Context, c *mysqlconn.Conn, m *rowscan.Meter,
) (openReason string, err error) {
	plan, err := rowscan.OpenPlan(ctx, c, p.table.Name, "")
	if err != nil {
		return "", err
	}

	walk := rowscan.Walk{Plan: plan.InPartition(p.name), Meter: m}
	// from has the FROM and WHERE clauses of one key range.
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
