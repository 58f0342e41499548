package outboxread

import (
	"context"
	"errors"
	"fmt"
	"time"

	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/problem/loss"
)

// A time column rarely has an index, so reading a time range would scan the whole table. This file uses the binlog to
// find the AUTO_INCREMENT id at which the range begins, so that verify and watch can start their scans at that id.
//
// For example, the range begins at 10:00. FindMinIDs reads the INSERTs since 9:00. Their lowest id is 500, and it was
// committed before 10:00. So every row of the range that is in the binlog has an id of at least 500. So does a row that
// bypassed the binlog, unless the application chose its id. But if id 400 is committed at 10:05, the ids do not
// increase with time, and the whole table is scanned. A scan from 500 would miss row 400 and conclude that it was
// deleted. A repair would then publish the row's INSERT, with values that may have been erased from the table since.

const (
	// minIDMargin is how long before the start of the time range FindMinIDs begins to read the binlog.
	minIDMargin = time.Hour
	// smallTableIDs is the number of ids up to which scanning the whole table is cheaper than finding a MinID.
	smallTableIDs = 1000
)

// MinID is the lowest AUTO_INCREMENT value that the rows of a time range can have. An ID of 0 sets no bound.
type MinID struct {
	Column string
	ID     uint64
}

// Bounds returns m as an SQL condition for Scan.Bounds, or nil if m sets no bound.
func (m MinID) Bounds() []string {
	if m.ID == 0 {
		return nil
	}
	return []string{fmt.Sprintf("%s >= %d", sqlname.Quote(m.Column), m.ID)}
}

// MinIDs has a MinID for each table. A table without an entry must be scanned from its start.
type MinIDs map[catalog.TableName]MinID

// add updates a table's entry for one INSERT. The caller adds the INSERTs in commit order, and inRange is true if the
// INSERT was committed in the time range. add removes the entry if the id is unusable (0), or if the lowest id so far
// was committed in the range. That includes the case in which the table had no INSERT in the hour before the range.
func (m MinIDs) add(table catalog.TableName, id uint64, inRange bool) {
	minID := m[table]
	isLowest := minID.ID == 0 || id < minID.ID
	switch {
	case id == 0, isLowest && inRange:
		delete(m, table)
	case isLowest:
		m[table] = MinID{minID.Column, id}
	}
}

// FindMinIDs returns the MinID of each large, selected table for the time range that begins at s.Since. It returns no
// entries if the binlog has DDL for an outbox table, or if anything cannot be read. That is safe, because a full scan
// is always correct. It also returns none if s.TimeColumn is set, because that column need not follow the commit times.
func (r *Reader) FindMinIDs(ctx context.Context, s Selection) MinIDs {
	// A bound also needs access to the binlog, and a range that has a start.
	if r.Binlog == nil || s.Since.IsZero() || s.TimeColumn != "" {
		return nil
	}

	minIDs, err := r.largeTables(ctx, s)
	if err != nil || len(minIDs) == 0 {
		return nil
	}

	// An unreadable transaction may have inserted a lower id into any table.
	defer func(unread func(loss.Loss)) { r.OnUnreadable = unread }(r.OnUnreadable)
	r.OnUnreadable = func(loss.Loss) { clear(minIDs) }

	since := s.Since.Truncate(time.Second) // some servers log commit times in whole seconds
	err = r.readWithCurrentColumns(ctx, Selection{Table: s.Table, Since: since.Add(-minIDMargin)}, stopAtDDL,
		func(row *Row) error {
			table := r.TableOf(row)
			if minID, wanted := minIDs[table]; wanted {
				// row.Micros is the commit time. Integer returns 0 if the row has no usable id.
				minIDs.add(table, row.Integer(minID.Column), row.Micros >= since.UnixMicro())
			}
			if len(minIDs) == 0 {
				return errors.New("no table has a floor") // ends the read early
			}
			return nil
		})
	if err != nil {
		return nil
	}
	return minIDs
}

// largeTables returns an entry without an ID for each selected table in which a MinID could save work. Such a table has
// an AUTO_INCREMENT key, and has a row whose id is more than smallTableIDs below the next id.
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
