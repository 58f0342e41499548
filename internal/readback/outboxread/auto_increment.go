package outboxread

import (
	"context"
	"fmt"
	"time"

	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/sqlname"
)

// CreationTimes returns the result of catalog.Created for each table.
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

// AutoIncrement is the AUTO_INCREMENT column that begins a table's primary key.
type AutoIncrement struct {
	Column string
	Next   uint64 // the value of the next row
}

// AutoIncrements returns those of the tables that have one. MySQL 5.7 has none that can be trusted, because it forgets the
// ids of the last deleted rows when it restarts.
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

// HasRow reports whether a table has a row with some value of its Counter.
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
