package catalog

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/sqlname"
)

// ErrAltered means that a table's columns changed between the statements that describe it. It is retryable.
var ErrAltered = errors.New("the table is being altered")

// describeAttempts bounds how often Describe starts over before it returns ErrAltered.
const describeAttempts = 3

// The fields of SHOW FULL COLUMNS.
const (
	shownName = iota
	shownType
	shownCollation
	_ // Null
	shownKey
	shownDefault
	shownExtra
)

// Describe looks up a table's columns and indexes. Each of its statements waits at most timeout.
// mysqlconn.TableMissing and mysqlconn.TableDenied recognize the errors for a table that cannot be seen. A view counts
// as a missing table, so that a rename which leaves a view under the old name looks like any other rename.
func Describe(ctx context.Context, c *mysqlconn.Conn, timeout time.Duration, name TableName) (*Table, error) {
	for range describeAttempts {
		t, err := describeOnce(ctx, c, timeout, name)
		if !errors.Is(err, ErrAltered) {
			return t, err
		}
	}
	return nil, ErrAltered
}

// Find is like Describe, but returns nil if the table is missing or the user can see none of its columns.
func Find(ctx context.Context, c *mysqlconn.Conn, timeout time.Duration, name TableName) (*Table, error) {
	t, err := Describe(ctx, c, timeout, name)
	if mysqlconn.TableMissing(err) || mysqlconn.TableDenied(err) {
		return nil, nil
	}
	if err != nil || len(t.Columns) == 0 {
		return nil, err
	}
	return t, nil
}

func describeOnce(ctx context.Context, c *mysqlconn.Conn, timeout time.Duration, name TableName) (*Table, error) {
	// Unlike information_schema, SHOW tells a missing table from a missing privilege.
	shown, err := c.Rows(ctx, timeout, "SHOW FULL COLUMNS FROM "+sqlname.QuoteTable(name))
	if err != nil {
		return nil, err
	}
	// The indexes are read between the two lists of columns, so that a dropped table does not seem to lack a key.
	indexes, err := readIndexes(ctx, c, timeout, name)
	if err != nil {
		return nil, err
	}
	if len(indexes) == 0 { // a view has no indexes, so other tables are spared the query
		if err := RejectView(ctx, c, timeout, name); err != nil {
			return nil, err
		}
	}
	columns, err := Columns(ctx, c, timeout, name)
	if err != nil {
		return nil, err
	}
	if !slices.EqualFunc(shown, columns, func(row []string, c event.Column) bool { return row[shownName] == c.Name }) {
		return nil, ErrAltered
	}
	t := &Table{Name: name, Indexes: indexes, MySQL57: c.MySQL57()}
	for i, row := range shown {
		t.Columns = append(t.Columns, newColumn(columns[i], row))
	}
	if err := readExpressions(ctx, c, timeout, t); err != nil {
		return nil, err
	}
	return t, nil
}

// RejectView returns an error that mysqlconn.TableMissing recognizes if the name is that of a view.
func RejectView(ctx context.Context, c *mysqlconn.Conn, timeout time.Duration, name TableName) error {
	views, err := c.Rows(ctx, timeout,
		"SELECT 1 FROM information_schema.TABLES WHERE TABLE_TYPE = 'VIEW' AND "+isTable(name))
	if len(views) > 0 {
		return mysqlconn.NoSuchTable(name.String() + " is a view, not a table")
	}
	return err
}

// newColumn adds a row of SHOW FULL COLUMNS to a column.
func newColumn(c event.Column, shown []string) Column {
	fullType := shown[shownType]
	dataType, _, _ := strings.Cut(fullType, "(")
	dataType, _, _ = strings.Cut(dataType, " ")
	extra := strings.ToLower(shown[shownExtra])
	return Column{
		Column:        c,
		DataType:      dataType,
		FullType:      fullType,
		CollationName: shown[shownCollation],
		Default:       plainDefault(&c, shown[shownDefault]),
		AutoIncrement: strings.Contains(extra, "auto_increment"),
		OnUpdate:      strings.Contains(extra, "on update"),
		Generated:     strings.Contains(extra, " generated"), // not DEFAULT_GENERATED
		Indexed:       shown[shownKey] != "",
	}
}

// readExpressions sets the expressions of the generated columns, which SHOW lacks.
func readExpressions(ctx context.Context, c *mysqlconn.Conn, timeout time.Duration, t *Table) error {
	if !slices.ContainsFunc(t.Columns, func(c Column) bool { return c.Generated }) {
		return nil
	}
	rows, err := c.Rows(ctx, timeout,
		"SELECT COLUMN_NAME, GENERATION_EXPRESSION FROM information_schema.COLUMNS WHERE "+isTable(t.Name))
	if err != nil {
		return err
	}
	for _, row := range rows {
		column := t.Column(row[0])
		if column == nil {
			return ErrAltered
		}
		column.Expression = row[1]
	}
	return nil
}

// readIndexes returns Table.Indexes. Their order must not change: it decides by which key a snapshot resumes.
func readIndexes(ctx context.Context, c *mysqlconn.Conn, timeout time.Duration, table TableName) ([]Index, error) {
	isVisible := "IS_VISIBLE = 'YES'"
	switch {
	case c.MariaDB():
		isVisible = "`IGNORED` = 'NO'"
	case c.MySQL57():
		isVisible = "TRUE"
	}
	const name, column, nonUnique, kind, visible, descending, prefix = 0, 1, 2, 3, 4, 5, 6
	rows, err := c.Rows(ctx, timeout, "SELECT INDEX_NAME, COLUMN_NAME, NON_UNIQUE, INDEX_TYPE, "+isVisible+
		", COLLATION <=> 'D', SUB_PART IS NOT NULL FROM information_schema.STATISTICS WHERE "+isTable(table)+
		" ORDER BY INDEX_NAME <> 'PRIMARY', INDEX_NAME, SEQ_IN_INDEX")
	if err != nil {
		return nil, err
	}
	var indexes []Index
	for _, row := range rows {
		i := slices.IndexFunc(indexes, func(x Index) bool { return x.Name == row[name] })
		if i < 0 {
			i = len(indexes)
			indexes = append(indexes, Index{
				Name:    row[name],
				Unique:  row[nonUnique] == "0",
				Visible: row[visible] == "1",
				BTree:   row[kind] == "BTREE",
			})
		}
		indexes[i].Irregular = indexes[i].Irregular || row[descending] == "1" || row[prefix] == "1"
		if row[descending] == "1" {
			indexes[i].Descending = append(indexes[i].Descending, row[column])
		}
		indexes[i].Columns = append(indexes[i].Columns, row[column])
	}
	return indexes, nil
}
