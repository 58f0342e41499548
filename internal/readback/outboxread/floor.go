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
	// floorMargin is how long before a range the INSERTs are read.
	floorMargin = time.Hour
	// smallTable is the span of ids that is cheaper to scan than to narrow.
	smallTable = 1000
)

// Floor is the lowest AUTO_INCREMENT value that the rows of a time range can have. The zero value sets no bound.
type Floor struct {
	Column string
	ID     uint64
}

// Bounds returns f for Scan.Bounds.
func (f Floor) Bounds() []string {
	if f.ID == 0 {
		return nil
	}
	return []string{fmt.Sprintf("%s >= %d", sqlname.Quote(f.Column), f.ID)}
}

// Floors has the floors of some tables.
type Floors map[binlog.TableName]Floor

// add takes an INSERT into a table of f, in commit order. It removes a table that turns out to have no floor.
func (f Floors) add(table binlog.TableName, id uint64, inRange bool) {
	floor := f[table]
	isLowest := floor.ID == 0 || id < floor.ID
	switch {
	case id == 0, isLowest && inRange:
		delete(f, table)
	case isLowest:
		f[table] = Floor{floor.Column, id}
	}
}

// FindFloors returns the floors of the selected tables for s.Since. It finds none after DDL, or if anything cannot be
// read: the full scan is always right.
func (r *Reader) FindFloors(ctx context.Context, s Selection) Floors {
	if r.Binlog == nil || s.Since.IsZero() || s.TimeColumn != "" {
		return nil
	}
	floors, err := r.largeTables(ctx, s)
	if err != nil || len(floors) == 0 {
		return nil
	}

	defer func(unread func(loss.Loss)) { r.Unread = unread }(r.Unread)
	r.Unread = func(loss.Loss) { clear(floors) }
	since := s.Since.Truncate(time.Second) // some servers log whole seconds
	err = r.readSteady(ctx, Selection{Table: s.Table, Since: since.Add(-floorMargin)}, stopAtDDL, func(row *Row) error {
		table := r.TableOf(row)
		if floor, wanted := floors[table]; wanted {
			floors.add(table, row.Integer(floor.Column), row.Micros >= since.UnixMicro())
		}
		if len(floors) == 0 {
			return errors.New("no table has a floor")
		}
		return nil
	})
	if err != nil {
		return nil
	}
	return floors
}

// largeTables returns a Floor without an ID for each selected table that is worth one.
func (r *Reader) largeTables(ctx context.Context, s Selection) (Floors, error) {
	counters, err := r.Counters(ctx)
	if err != nil {
		return nil, err
	}
	c, err := mysqlconn.Dial(ctx, r.Login)
	if err != nil {
		return nil, err
	}
	defer c.Close()

	floors := Floors{}
	for table, counter := range counters {
		if !s.Covers(table) || counter.Next <= smallTable {
			continue
		}
		early, err := c.Rows(ctx, askTimeout, fmt.Sprintf("SELECT 1 FROM %s WHERE %s < %d ORDER BY %[2]s LIMIT 1",
			sqlname.QuoteTable(table), sqlname.Quote(counter.Column), counter.Next-smallTable))
		if err != nil {
			return nil, err
		}
		if len(early) > 0 {
			floors[table] = Floor{Column: counter.Column}
		}
	}
	return floors, nil
}
