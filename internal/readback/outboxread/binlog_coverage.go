package outboxread

import (
	"context"
	"errors"
	"fmt"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/support/backoff"
)

// A command that reads rows from the binlog silently misses any row that was inserted before the binlog began. This
// file lets verify and replay find out how much they can see, so that they can warn the user: how far back the binlog
// goes, whether a table has older rows, and whether a table is hidden by a missing privilege.

// CommitDelay is how long a caller must wait between reading a row with SELECT and asking for the end of the binlog.
// MySQL makes a committed row visible a moment before it lists the transaction as executed. Without the wait, the
// binlog that is read might end just before the row's INSERT.
const CommitDelay = time.Second

// OldestBinlogTime returns the time at which the oldest available binlog file begins.
func (r *Reader) OldestBinlogTime(ctx context.Context) (time.Time, error) {
	conn, err := mysqlconn.Dial(ctx, r.Login)
	if err != nil {
		return time.Time{}, err
	}
	defer conn.Close()

	c := &binlog.Conn{Conn: conn}
	s, err := c.Server(r.Login.At())
	if err != nil {
		return time.Time{}, err
	}
	return c.OldestBinlogTime(ctx, s)
}

// HasRowOlderThanBinlog reports whether a selected table has a row that was inserted before begin, the time at which
// the binlog begins. This happens after a restore from a backup. A restored server may report that it has purged
// nothing, so only the rows can show that its binlog is incomplete.
//
// A row's time column may be empty or misleading, so it only makes the row a candidate. The method takes the first
// 1,000 candidates of each table, and returns true if the binlog has no INSERT for one of them.
func (r *Reader) HasRowOlderThanBinlog(ctx context.Context, s Selection, begin time.Time) (bool, error) {
	const candidates = 1000
	errEnough := errors.New("enough rows")
	// key matches a row from a table with its INSERT. Rows without an id column (KeyAsID) share one key per table, so
	// only their counts are compared.
	key := func(row *Row) string {
		if row.KeyAsID {
			return row.Table.Schema + "." + row.Table.Name + ":"
		}
		return row.Table.Schema + "." + row.Table.Name + ":" + string(row.ID)
	}

	// Collect the candidates. The map counts, for each key, the candidates whose INSERT has not been found yet.
	withoutInsert := map[string]int{}
	older := Selection{Until: begin, TimeColumn: s.TimeColumn}
	for i := range r.Tables {
		if !s.Covers(r.Tables[i].Name) {
			continue
		}

		n := 0
		_, err := r.ReadTable(ctx, &r.Tables[i], older, Scan{AllowNoTimeColumn: true}, func(row *Row) error {
			// ReadTable also returns rows that are old enough only if their times are in another zone than the assumed one. In
			// the assumed zone, such a row was written after the binlog began. Trust that zone and skip the row, unless the
			// row's time is in the future, which shows that the zone is wrong.
			if row.TimeMatch == TimeInOtherZone && row.Micros <= time.Now().Add(time.Minute).UnixMicro() {
				return nil
			}

			withoutInsert[key(row)]++
			n++
			if n == candidates {
				return errEnough
			}
			return nil
		})
		if err != nil && !errors.Is(err, errEnough) {
			return false, err
		}
	}
	if len(withoutInsert) == 0 {
		return false, nil
	}

	// Remove each candidate whose INSERT is in the binlog, and stop as soon as none is left.
	if err := backoff.Sleep(ctx, CommitDelay); err != nil {
		return false, err
	}
	err := r.ReadBinlog(ctx, Selection{Table: s.Table}, func(row *Row) error {
		if k := key(row); withoutInsert[k] > 1 {
			withoutInsert[k]--
		} else if delete(withoutInsert, k); len(withoutInsert) == 0 {
			return errEnough
		}
		return nil
	})
	if errors.Is(err, errEnough) {
		return false, nil
	}
	// If the read reached the end of the binlog, some candidate has no INSERT.
	return err == nil, err
}

// IsSelectDenied reports whether the MySQL account is denied SELECT on a table. The server does not list such a table,
// so a rule with a pattern does not find the table.
func (r *Reader) IsSelectDenied(ctx context.Context, table catalog.TableName) (bool, error) {
	c, err := mysqlconn.Dial(ctx, r.Login)
	if err != nil {
		return false, err
	}
	defer c.Close()

	_, err = c.Rows(ctx, queryTimeout, fmt.Sprintf("SELECT 1 FROM %s LIMIT 0", sqlname.QuoteTable(table)))
	// Any error that the server itself returns is an answer. Only a failure to reach the server is returned as an error.
	if mysqlconn.Refused(err) {
		return mysqlconn.HasCode(err, mysqlconn.CodeTableDenied, mysqlconn.CodeDatabaseDenied), nil
	}
	return false, err
}
