package outboxread

import (
	"context"
	"fmt"
	"time"

	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/sqlname"
)

// A row that was deleted from its table may leave only one trace: an id gap in the table's AUTO_INCREMENT column. After
// a possible loss, package verify looks for id gaps to learn whether rows can have disappeared. This file has the
// queries that verify needs for that. FindMinIDs also uses AutoIncrements.

// CreationTimes returns the time at which each table was created, or a time in 1970 if that is unknown. An ALTER TABLE
// can reset a table's creation time.
func (r *Reader) CreationTimes(ctx context.Context, tables []Table) (map[catalog.TableName]time.Time, error) {
	c, err := mysqlconn.Dial(ctx, r.Login)
	if err != nil {
		return nil, err
	}
	defer c.Close()

	created := make(map[catalog.TableName]time.Time, len(tables))
	for _, t := range tables {
		if created[t.Name], err = catalog.Created(ctx, c, queryTimeout, t.Name); err != nil {
			return nil, err
		}
	}
	return created, nil
}

// AutoIncrement describes an AUTO_INCREMENT column that is the first column of its table's primary key.
type AutoIncrement struct {
	Column string
	Next   uint64 // the value that the next inserted row will get
}

// AutoIncrements returns an entry for each of r.Tables whose primary key begins with an AUTO_INCREMENT column. It
// returns no entries on MySQL 5.7. That version recomputes the counter from the highest remaining id when it restarts,
// so its counter does not show which ids were used by rows that have since been deleted.
func (r *Reader) AutoIncrements(ctx context.Context) (map[catalog.TableName]AutoIncrement, error) {
	c, err := mysqlconn.Dial(ctx, r.Login)
	if err != nil {
		return nil, err
	}
	defer c.Close()

	counters := map[catalog.TableName]AutoIncrement{}
	for _, t := range r.Tables {
		described, err := catalog.Find(ctx, c, queryTimeout, t.Name)
		if err != nil {
			return nil, err
		}
		// described is nil if the table does not exist.
		if described == nil || described.MySQL57 {
			continue
		}

		key := described.PrimaryKey()
		if len(key) == 0 || described.Column(key[0]) == nil || !described.Column(key[0]).AutoIncrement {
			continue
		}

		next, err := catalog.NextID(ctx, c, queryTimeout, t.Name)
		if err != nil {
			return nil, err
		}
		counters[t.Name] = AutoIncrement{Column: key[0], Next: max(next, 1)}
	}
	return counters, nil
}

// HasRow reports whether the table has a row in which the integer column has the given value.
func (r *Reader) HasRow(ctx context.Context, t *Table, column string, value uint64) (bool, error) {
	c, err := mysqlconn.Dial(ctx, r.Login)
	if err != nil {
		return false, err
	}
	defer c.Close()

	rows, err := c.Rows(ctx, queryTimeout, fmt.Sprintf("SELECT 1 FROM %s WHERE %s = %d LIMIT 1",
		sqlname.QuoteTable(t.Name), sqlname.Quote(column), value))
	return len(rows) > 0, err
}
