package outboxread

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/support/backoff"
)

var errFirstRow = errors.New("the first row was found")

// NoneDeleted reports whether AUTO_INCREMENT ids prove that the tables still have every row that was committed since a
// time. Such a row may have been written up to open earlier. False proves nothing, since a rollback leaves a gap too.
func (r *Reader) NoneDeleted(ctx context.Context, tables []Table, since time.Time, open time.Duration) (bool, error) {
	c, err := mysqlconn.Dial(ctx, r.Login)
	if err != nil {
		return false, err
	}
	defer c.Close()
	counters := make([]counter, len(tables))
	for i, t := range tables {
		if counters[i], err = readCounter(ctx, c, t); err != nil || counters[i].next == 0 {
			return false, err
		}
	}
	if err := backoff.Sleep(ctx, CommitDelay); err != nil { // for the transactions that have taken the last ids
		return false, err
	}
	for _, k := range counters {
		from, err := r.idBefore(ctx, k, since, open)
		if err != nil || from == 0 {
			return false, err
		}
		count, err := c.Query(ctx, askTimeout, fmt.Sprintf(
			"SELECT COUNT(DISTINCT %[1]s) FROM %[2]s WHERE %[1]s >= %[3]d AND %[1]s < %[4]d",
			sqlname.Quote(k.column), sqlname.QuoteTable(k.table.Name), from, k.next))
		if err != nil || count != strconv.FormatUint(k.next-from, 10) {
			return false, err
		}
	}
	return true, nil
}

// Created returns the result of catalog.Created for each table.
func (r *Reader) Created(ctx context.Context, tables []Table) (map[catalog.TableName]time.Time, error) {
	c, err := mysqlconn.Dial(ctx, r.Login)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	created := make(map[catalog.TableName]time.Time, len(tables))
	for _, t := range tables {
		if created[t.Name], err = catalog.Created(ctx, c, askTimeout, t.Name); err != nil {
			return nil, err
		}
	}
	return created, nil
}

// counter is the AUTO_INCREMENT column that begins a table's primary key.
type counter struct {
	table  Table
	column string
	next   uint64 // 0 if the table has no such column, or the value cannot be trusted
}

func readCounter(ctx context.Context, c *mysqlconn.Conn, t Table) (counter, error) {
	described, err := catalog.Find(ctx, c, askTimeout, t.Name)
	if described == nil || described.MySQL57 { // 5.7 forgets the ids of the last deleted rows when it restarts
		return counter{}, err
	}
	key := described.PrimaryKey()
	if len(key) == 0 || described.Column(key[0]) == nil || !described.Column(key[0]).AutoIncrement {
		return counter{}, nil
	}
	t.OrderBy = ""
	next, err := catalog.NextID(ctx, c, askTimeout, t.Name)
	return counter{table: t, column: key[0], next: next}, err
}

// idBefore returns an id that no row committed since a time precedes, or 0. If that row exists and is older, the table
// has not been truncated since.
func (r *Reader) idBefore(ctx context.Context, k counter, since time.Time, open time.Duration) (uint64, error) {
	first, written := k.next, int64(0)
	note := func(row *Row) error {
		first, _ = strconv.ParseUint(string(row.AppendText(nil, row.Column(k.column))), 10, 64) // 0 if it is negative
		written = row.Micros
		return errFirstRow
	}
	how := Scan{Backdated: true, NoTimeColumn: true, Chunk: 1}
	dating, err := r.ReadTable(ctx, &k.table, Selection{Since: since.Add(-open)}, how, note)
	switch {
	case err != nil && !errors.Is(err, errFirstRow):
		return 0, err
	case first == 0, first > k.next, dating.Column == "", dating.Backdated:
		return 0, nil
	case first == 1 && written > 0 && written < since.UnixMicro():
		return 1, nil
	}
	return first - 1, nil
}
