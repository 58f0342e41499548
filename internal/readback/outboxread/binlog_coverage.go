package outboxread

import (
	"context"
	"errors"
	"fmt"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/support/backoff"
)

// CommitDelay is the least time from reading a row to asking for the end of the binlog. MySQL shows a committed row a
// moment before it lists the transaction as executed.
const CommitDelay = time.Second

// OldestBinlogTime returns the time at which the server's oldest binlog file was begun.
func (r *Reader) OldestBinlogTime(ctx context.Context) (time.Time, error) {
	conn, err := mysqlconn.Dial(ctx, r.Login)
	if err != nil {
		return time.Time{}, err
	}
	defer conn.Close()
	c := (*binlog.Conn)(conn)
	s, err := c.Server(r.Login.At())
	if err != nil {
		return time.Time{}, err
	}
	return c.OldestBinlogTime(ctx, s)
}

// HasRowOlderThanBinlog reports whether a selected table has a row from before the binlog began, as it has after a restore.
// A server that has purged nothing does not say so itself. It examines the first candidates of each table.
func (r *Reader) HasRowOlderThanBinlog(ctx context.Context, s Selection, begin time.Time) (bool, error) {
	const candidates = 1000
	errEnough := errors.New("enough rows")
	key := func(row *Row) string {
		if row.KeyAsID {
			return row.Table.Schema + "." + row.Table.Name + ":"
		}
		return row.Table.Schema + "." + row.Table.Name + ":" + string(row.ID)
	}
	withoutInsert := map[string]int{}
	older := Selection{Until: begin, TimeColumn: s.TimeColumn}
	for i := range r.Tables {
		if !s.Covers(r.Tables[i].Name) {
			continue
		}
		n := 0
		_, err := r.ReadTable(ctx, &r.Tables[i], older, Scan{AllowNoTimeColumn: true}, func(row *Row) error {
			// It is dated after the binlog's beginning. Only a date in the future shows that the zone is wrong.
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
	return err == nil, err
}

// IsSelectDenied reports whether the account lacks SELECT on a table, which hides it from the patterns of the rules.
func (r *Reader) IsSelectDenied(ctx context.Context, table binlog.TableName) (bool, error) {
	c, err := mysqlconn.Dial(ctx, r.Login)
	if err != nil {
		return false, err
	}
	defer c.Close()
	_, err = c.Rows(ctx, queryTimeout, fmt.Sprintf("SELECT 1 FROM %s LIMIT 0", sqlname.QuoteTable(table)))
	if mysqlconn.Refused(err) {
		return mysqlconn.HasCode(err, mysqlconn.CodeTableDenied, mysqlconn.CodeDatabaseDenied), nil
	}
	return false, err
}
