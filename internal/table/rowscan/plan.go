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
	"outbox-relay/internal/mysql/mysqlsession"
	"outbox-relay/internal/mysql/sqlname"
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

	mysql57 bool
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

// NewPlan looks up a table, and returns nil if it does not exist. Rows are sorted by the column orderBy, if it is not
// empty, and then by the primary key or another unique key.
func NewPlan(ctx context.Context, c *mysqlconn.Conn, table binlog.TableName, orderBy string) (*Plan, error) {
	columns, err := catalog.Columns(ctx, c, responseTimeout, table)
	if err != nil || len(columns) == 0 {
		return nil, err
	}
	p := &Plan{mysql57: mysqlsession.IsMySQL57(c.GetServerVersion()), table: &event.Table{
		Schema: table.Schema, Name: table.Name, Columns: columns, HasNames: true, HasSigns: true,
	}}
	find := func(name string) int {
		return slices.IndexFunc(columns, func(c event.Column) bool { return strings.EqualFold(c.Name, name) })
	}
	if orderBy != "" {
		i := find(orderBy)
		if i < 0 {
			return nil, OrderError(fmt.Sprintf("has no column %q", orderBy))
		}
		p.key = []keyColumn{{&columns[i], i}}
		if !p.key[0].usable() {
			return nil, OrderError(fmt.Sprintf("cannot be sorted by %s column %q", columns[i].Type, columns[i].Name))
		}
	}
	rows, err := c.Rows(ctx, responseTimeout, fmt.Sprintf(`SELECT INDEX_NAME, COLUMN_NAME, NULLABLE
FROM information_schema.STATISTICS WHERE TABLE_SCHEMA = %s AND TABLE_NAME = %s AND NON_UNIQUE = 0
ORDER BY INDEX_NAME <> 'PRIMARY', INDEX_NAME, SEQ_IN_INDEX`,
		sqlname.Literal(table.Schema), sqlname.Literal(table.Name)))
	if err != nil {
		return nil, err
	}
	index, key := firstKey(rows, columns, find)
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
func firstKey(rows [][]string, columns []event.Column, find func(string) int) (string, []keyColumn) {
	for from := 0; from < len(rows); {
		to := from
		var key []keyColumn
		ok := true
		for ; to < len(rows) && rows[to][0] == rows[from][0]; to++ {
			i := find(rows[to][1]) // none for an expression
			if ok = ok && i >= 0 && rows[to][2] != "YES"; !ok {
				continue
			}
			k := keyColumn{&columns[i], i}
			ok = k.usable()
			key = append(key, k)
		}
		if ok {
			return rows[from][0], key
		}
		from = to
	}
	return "", nil
}

// AutoIncrement reports whether the first column of the key is AUTO_INCREMENT.
func (p *Plan) AutoIncrement(ctx context.Context, c *mysqlconn.Conn) (bool, error) {
	extra, err := c.Query(ctx, responseTimeout, fmt.Sprintf(
		"SELECT EXTRA FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = %s AND TABLE_NAME = %s AND COLUMN_NAME = %s",
		sqlname.Literal(p.table.Schema), sqlname.Literal(p.table.Name), sqlname.Literal(p.key[0].Name)))
	return strings.Contains(strings.ToLower(extra), "auto_increment"), err
}
