package rowscan

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
)

// responseTimeout bounds a small statement, and the wait for each further row of a result.
const responseTimeout = 30 * time.Second

// ErrNoKey is a table whose rows cannot be told apart. Its text continues "table NAME".
var ErrNoKey = errors.New("has no primary key and no unique key on NOT NULL columns, so it cannot be read in chunks")

// OrderError is a column by which a table cannot be sorted. Its text continues "table NAME".
type OrderError string

func (e OrderError) Error() string { return string(e) }

// Prepare sets up a connection for this package: values arrive in their columns' character sets, as in the binlog,
// and users' conditions are evaluated with an empty sql_mode.
func Prepare(ctx context.Context, c *mysqlconn.Conn) error {
	if _, err := c.Rows(ctx, responseTimeout, "SET character_set_results = NULL, sql_mode = ''"); err != nil {
		return fmt.Errorf("setting up the session: %w", err)
	}
	return nil
}

// Plan is the columns of a table and the key by which it is read. It is valid until the table is altered.
type Plan struct {
	table  *event.Table
	key    []keyColumn // orderBy, then the unique key
	unique []keyColumn // the primary key or its substitute, in its own order
	large  []int       // columns whose values may be large
	index  string      // of the key; empty with orderBy, which may have none

	described *catalog.Table
}

// KeyNames returns the columns of the key.
func (p *Plan) KeyNames() []string {
	var names []string
	for i := range p.key {
		names = append(names, p.key[i].Name)
	}
	return names
}

// Name returns the table's name.
func (p *Plan) Name() binlog.TableName {
	return binlog.TableName{Schema: p.table.Schema, Name: p.table.Name}
}

// SameLayout reports whether two plans have the same columns and key.
func (p *Plan) SameLayout(other *Plan) bool {
	return equalColumns(p.table.Columns, other.table.Columns) && slices.Equal(p.KeyNames(), other.KeyNames()) &&
		p.index == other.index
}

func equalColumns(a, b []event.Column) bool {
	return slices.EqualFunc(a, b, func(x, y event.Column) bool {
		same := slices.Equal(x.Members, y.Members)
		x.Members, y.Members = nil, nil
		return same && fmt.Sprint(x) == fmt.Sprint(y)
	})
}

// NewPlan looks up a table and returns its PlanOf, or nil if it does not exist.
func NewPlan(ctx context.Context, c *mysqlconn.Conn, table binlog.TableName, orderBy string) (*Plan, error) {
	described, err := catalog.Find(ctx, c, responseTimeout, table)
	if described == nil {
		return nil, err
	}
	return PlanOf(described, orderBy)
}

// PlanOf chooses how a table is read. Rows are sorted by the column orderBy, if it is not empty, and then by the
// primary key or another unique key.
func PlanOf(t *catalog.Table, orderBy string) (*Plan, error) {
	columns := t.EventColumns()
	p := &Plan{described: t, table: &event.Table{
		Schema: t.Name.Schema, Name: t.Name.Name, Columns: columns, HasNames: true, HasSigns: true,
	}}
	if orderBy != "" {
		i := columnIndex(columns, orderBy)
		if i < 0 {
			return nil, OrderError(fmt.Sprintf("has no column %q", orderBy))
		}
		p.key = []keyColumn{{&columns[i], i}}
		if !p.key[0].usable() {
			return nil, OrderError(fmt.Sprintf("cannot be sorted by %s column %q", columns[i].Type, columns[i].Name))
		}
	}
	index, key := firstKey(t.Indexes, columns)
	if len(key) == 0 {
		return nil, ErrNoKey
	}
	p.unique = key
	for _, k := range key {
		if orderBy == "" || k.index != p.key[0].index {
			p.key = append(p.key, k)
		}
	}
	if orderBy == "" {
		p.index = index
	}
	for i := range columns {
		switch columns[i].Type {
		case event.ColumnJSON, event.ColumnGeometry, event.ColumnVector:
			p.large = append(p.large, i)
		case event.ColumnBlob:
			if columns[i].Meta > 1 {
				p.large = append(p.large, i)
			}
		}
	}
	return p, nil
}

// firstKey returns the first index whose columns can serve as a key: the primary one if there is.
func firstKey(indexes []catalog.Index, columns []event.Column) (string, []keyColumn) {
	for _, index := range indexes {
		if key := asKey(index, columns); key != nil {
			return index.Name, key
		}
	}
	return "", nil
}

// asKey returns the columns of an index, or nil if they cannot serve as a key.
func asKey(index catalog.Index, columns []event.Column) []keyColumn {
	if !index.Unique {
		return nil
	}
	var key []keyColumn
	for _, name := range index.Columns {
		i := columnIndex(columns, name) // none for an expression
		if i < 0 {
			return nil
		}
		k := keyColumn{&columns[i], i}
		if k.Nullable || !k.usable() {
			return nil
		}
		key = append(key, k)
	}
	return key
}

func columnIndex(columns []event.Column, name string) int {
	return slices.IndexFunc(columns, func(c event.Column) bool { return strings.EqualFold(c.Name, name) })
}

// Described returns the definition from which the plan was made.
func (p *Plan) Described() *catalog.Table { return p.described }

// AutoIncrement reports whether the first column of the key is AUTO_INCREMENT.
func (p *Plan) AutoIncrement() bool { return p.described.Columns[p.key[0].index].AutoIncrement }
