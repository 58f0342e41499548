package outboxread

import (
	"context"
	"errors"
	"fmt"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/problem/loss"
)

// A time column rarely has an index, so a time range would scan its whole table. But the binlog shows where the range
// begins in an AUTO_INCREMENT key. Say that it begins at 10:00, and the lowest id since 9:00 was committed before
// 10:00, and is 500. Then every logged row of the range has an id of 500 or more. So has a row that bypassed the
// binlog, unless the application chose its id.
//
// If id 400 is committed at 10:05, the ids do not follow the times, and the table has no floor. A scan from 500 would
// take that row for deleted, and a repair would publish its INSERT, with values that may have been erased since.

const (
	// minIDMargin is how long before a range the INSERTs are read.
	minIDMargin = time.Hour
	// smallTableIDs is the span of ids that is cheaper to scan than to narrow.
	smallTableIDs = 1000
)

// MinID is the lowest AUTO_INCREMENT value that the rows of a time range can have. The zero value sets no bound.
type MinID struct {
	Column string
	ID     uint64
}

// Bounds returns f for Scan.Bounds.
func (m MinID) Bounds() []string {
	if m.ID == 0 {
		return nil
	}
	return []string{fmt.Sprintf("%s >= %d", sqlname.Quote(m.Column), m.ID)}
}

// MinIDs has the floors of some tables.
type MinIDs map[binlog.TableName]MinID

// add takes an INSERT into a table of f, in commit order. It removes a table that turns out to have no floor.
func (m MinIDs) add(table binlog.TableName, id uint64, inRange bool) {
	minID := m[table]
	isLowest := minID.ID == 0 || id < minID.ID
	switch {
	case id == 0, isLowest && inRange:
		delete(m, table)
	case isLowest:
		m[table] = MinID{minID.Column, id}
	}
}

// FindMinIDs returns the floors of the selected tables for s.Since. It finds none after DDL, or if anything cannot be
// read: the full scan is always right.
func (r *Reader) FindMinIDs(ctx context.Context, s Selection) MinIDs {
	if r.Binlog == nil || s.Since.IsZero() || s.TimeColumn != "" {
		return nil
	}
	minIDs, err := r.largeTables(ctx, s)
	if err != nil || len(minIDs) == 0 {
		return nil
	}

	defer func(unread func(loss.Loss)) { r.OnUnreadable = unread }(r.OnUnreadable)
	r.OnUnreadable = func(loss.Loss) { clear(minIDs) }
	since := s.Since.Truncate(time.Second) // some servers log whole seconds
	err = r.readWithCurrentColumns(ctx, Selection{Table: s.Table, Since: since.Add(-minIDMargin)}, stopAtDDL, func(row *Row) error {
		table := r.TableOf(row)
		if minID, wanted := minIDs[table]; wanted {
			minIDs.add(table, row.Integer(minID.Column), row.Micros >= since.UnixMicro())
		}
		if len(minIDs) == 0 {
			return errors.New("no table has a floor")
		}
		return nil
	})
	if err != nil {
		return nil
	}
	return minIDs
}

// largeTables returns a Floor without an ID for each selected table that is worth one.
func (r *Reader) largeTables(ctx context.Context, s Selection) (MinIDs, error) {
	counters, err := r.AutoIncrements(ctx)
	if err != nil {
		return nil, err
	}
	c, err := mysqlconn.Dial(ctx, r.Login)
	if err != nil {
		return nil, err
	}
	defer c.Close()

	minIDs := MinIDs{}
	for table, counter := range counters {
		if !s.Covers(table) || counter.Next <= smallTableIDs {
			continue
		}
		early, err := c.Rows(ctx, queryTimeout, fmt.Sprintf("SELECT 1 FROM %s WHERE %s < %d ORDER BY %[2]s LIMIT 1",
			sqlname.QuoteTable(table), sqlname.Quote(counter.Column), counter.Next-smallTableIDs))
		if err != nil {
			return nil, err
		}
		if len(early) > 0 {
			minIDs[table] = MinID{Column: counter.Column}
		}
	}
	return minIDs, nil
}
