package rowscan

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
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

	orderBy     string
	index       string // that statements use; empty if none has the order of the key
	uniqueIndex string
	partition   string // the only one that is read, if any
	firstIsNull bool   // see amongNulls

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
func (p *Plan) Name() catalog.TableName {
	return catalog.TableName{Schema: p.table.Schema, Name: p.table.Name}
}

// SameLayout reports whether two plans have the same columns and key.
func (p *Plan) SameLayout(other *Plan) bool {
	return equalColumns(p.table.Columns, other.table.Columns) && p.sameKeys(other)
}

// sameKeys reports whether two plans have the same key columns and indexes.
func (p *Plan) sameKeys(other *Plan) bool {
	return p.index == other.index && p.uniqueIndex == other.uniqueIndex &&
		slices.EqualFunc(p.key, other.key, func(a, b keyColumn) bool { return equalColumn(*a.Column, *b.Column) })
}

// worksOn reports whether the statements of p still fit a table that now has another plan, as after ADD COLUMN.
func (p *Plan) worksOn(now *Plan) bool {
	lost := func(c event.Column) bool {
		return !slices.ContainsFunc(now.table.Columns, func(other event.Column) bool { return equalColumn(c, other) })
	}
	return !slices.ContainsFunc(p.table.Columns, lost) && (p.sameKeys(now) || p.sameKeys(now.along("")))
}

func equalColumns(a, b []event.Column) bool { return slices.EqualFunc(a, b, equalColumn) }

func equalColumn(a, b event.Column) bool { return reflect.DeepEqual(a, b) }

// along returns a copy of p whose statements use an index. With "" the server chooses.
func (p *Plan) along(index string) *Plan {
	other := *p
	other.index = index
	return &other
}

// byKey returns a copy of p that has the order of the unique key.
func (p *Plan) byKey() *Plan {
	other := p.along(p.uniqueIndex)
	other.key, other.orderBy = p.unique, ""
	return other
}

// InPartition returns a copy of p that reads only one partition, or all of them for "".
func (p *Plan) InPartition(name string) *Plan {
	other := *p
	other.partition = name
	return &other
}

// Within returns a copy of p for rows that all have one value in a column, or nil unless an index has those rows
// together in the order of the key. The Bounds of its Walk must name that value.
func (p *Plan) Within(column string) *Plan {
	index := p.indexOn(append([]string{column}, p.KeyNames()...))
	if index == "" {
		return nil
	}
	return p.along(index)
}

// Indexed reports whether an index has the order of the key.
func (p *Plan) Indexed() bool { return p.index != "" }

// indexOn returns an index that has the order of some columns, or "". InnoDB ends each index with the primary key.
func (p *Plan) indexOn(columns []string) string {
	for _, index := range p.described.Indexes {
		sorted := slices.Clone(index.Columns)
		for _, k := range p.unique {
			if !slices.Contains(sorted, k.Name) {
				sorted = append(sorted, k.Name)
			}
		}
		begins := len(sorted) >= len(columns) && slices.EqualFunc(sorted[:len(columns)], columns, strings.EqualFold)
		if begins && index.Visible && index.BTree && !index.Irregular {
			return index.Name
		}
	}
	return ""
}

// OpenPlan is like NewPlan, but returns the server's error for a table that is missing or denied. In a transaction it
// first takes the table's metadata lock, so that the plan holds until the transaction ends.
func OpenPlan(ctx context.Context, c *mysqlconn.Conn, table catalog.TableName, orderBy string) (*Plan, error) {
	if _, err := c.Rows(ctx, responseTimeout, "SELECT 1 FROM "+sqlname.QuoteTable(table)+" LIMIT 0"); err != nil {
		return nil, err
	}
	described, err := catalog.Describe(ctx, c, responseTimeout, table)
	if err != nil {
		return nil, err
	}
	return PlanOf(described, orderBy)
}

// NewPlan looks up a table and returns its PlanOf, or nil if it does not exist.
func NewPlan(ctx context.Context, c *mysqlconn.Conn, table catalog.TableName, orderBy string) (*Plan, error) {
	described, err := catalog.Find(ctx, c, responseTimeout, table)
	if described == nil {
		return nil, err
	}
	return PlanOf(described, orderBy)
}

// tableOf returns a plan without a key.
func tableOf(t *catalog.Table) *Plan {
	return &Plan{described: t, table: &event.Table{
		Schema: t.Name.Schema, Name: t.Name.Name, Columns: t.EventColumns(), HasNames: true, HasSigns: true,
	}}
}

// PlanOf chooses how a table is read. Rows are sorted by the column orderBy, if it is not empty, and then by the
// primary key or another unique key.
func PlanOf(t *catalog.Table, orderBy string) (*Plan, error) {
	p := tableOf(t)
	p.orderBy = orderBy
	columns := p.table.Columns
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
	p.unique, p.uniqueIndex = key, index
	for _, k := range key {
		if orderBy == "" || k.index != p.key[0].index {
			p.key = append(p.key, k)
		}
	}
	p.index = index
	if p.key[0].index != key[0].index {
		p.index = p.indexOn(p.KeyNames())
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
