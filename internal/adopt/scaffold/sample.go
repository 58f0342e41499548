package scaffold

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/sqlname"
)

const (
	sampledRows     = 100
	sampledStatuses = 1000 // at each end of the table
)

// sample reads some values of the columns whose content decides something.
func (t *table) sample(ctx context.Context, c *mysqlconn.Conn) error {
	t.samples, t.starts = map[*event.Column][]string{}, map[*event.Column]string{}
	var err error
	read := func(column *event.Column, expression, order string, limit int) (values []string) {
		if err != nil {
			return nil
		}
		var rows [][]string
		rows, err = c.Rows(ctx, statementTimeout, fmt.Sprintf("SELECT %s FROM %s%s LIMIT %d",
			fmt.Sprintf(expression, sqlname.Quote(column.Name)), t.quotedName(), order, limit))
		return slices.Concat(rows...)
	}
	for _, column := range t.all(func(c *event.Column) bool { return isDocument(c) && !c.PrimaryKey }) {
		if values := read(column, "LEFT(%s, 1)", t.newestFirst(), sampledRows); len(values) > 0 {
			t.starts[column] = strings.Join(values, "")
		}
	}
	for _, column := range []*event.Column{t.payload(), t.headers(), t.find("queue_name"), t.find("listener_id")} {
		if column != nil {
			values := read(column, "IF(LENGTH(%s) <= 65536, CONCAT(%[1]s), '')", t.newestFirst(), sampledRows)
			t.samples[column] = slices.DeleteFunc(values, func(v string) bool { return v == "" })
		}
	}
	for _, column := range t.all(isBinaryUUID) {
		values := read(column, "IFNULL(HEX(%s), '')", t.newestFirst(), sampledRows)
		t.samples[column] = slices.DeleteFunc(values, func(v string) bool { return v == "" })
	}
	if column := t.find("partition_key"); column != nil {
		lengths := read(column, "IFNULL(LENGTH(%s), 1)", t.newestFirst(), sampledRows)
		t.emptyPartitionKey = slices.Contains(lengths, "0")
	}
	statuses, _ := t.statusColumns()
	for _, column := range statuses {
		expression, newest := statusText(column), t.newestFirst()
		values := slices.Concat(read(column, expression, newest, sampledStatuses),
			read(column, expression, strings.ReplaceAll(newest, "` DESC", "`"), sampledStatuses))
		t.samples[column] = slices.Compact(slices.Sorted(slices.Values(values)))
	}
	if err != nil {
		return err
	}
	if err := t.sampleClocks(ctx, c); err != nil {
		return err
	}
	return t.findUnrelated(ctx, c)
}

// findUnrelated sets t.unrelated, if one date marks rows and no status is named for sending.
func (t *table) findUnrelated(ctx context.Context, c *mysqlconn.Conn) error {
	statuses, certain := t.statusColumns()
	date := t.only(t.isCompletionDate)
	if certain || len(statuses) == 0 || date == nil {
		return nil
	}
	sent := t.readDate(date).sent
	if marked, err := t.hasMarks(ctx, c, sent); !marked {
		return err
	}

	for _, column := range statuses {
		used, err := t.hasMarks(ctx, c, sent+" AND "+sqlname.Quote(column.Name)+" IS NOT NULL")
		if err != nil {
			return err
		}
		if !used {
			t.unrelated = append(t.unrelated, column.Name)
		}
	}
	return nil
}

// statusText returns the SQL that samples a status, with a verb for its column.
func statusText(c *event.Column) string {
	if isNumber(c) {
		return "IFNULL(CONCAT(%s + 0), '" + null + "')"
	}
	return "IFNULL(LEFT(%s, 255), '" + null + "')"
}

// shareSamples keeps chance from giving different rules to tables of one definition, such as a busy tenant's and a new
// one's. A table without rows takes the samples of one that has rows, and each learns the statuses of the others.
func shareSamples(tables []*table) {
	for rest := slices.Clone(tables); len(rest) > 0; {
		differs := func(t *table) bool { return !t.sameDefinition(rest[0]) }
		twins := slices.DeleteFunc(slices.Clone(rest), differs)
		rest = slices.DeleteFunc(rest, twins[0].sameDefinition)
		if filled := slices.IndexFunc(twins, (*table).hasRows); filled >= 0 {
			for _, t := range twins {
				if !t.hasRows() {
					t.copySamples(twins[filled])
				}
			}
		}
		statuses, _ := twins[0].statusColumns()
		for _, status := range statuses {
			var values []string
			for _, t := range twins {
				values = append(values, t.samples[t.column(status.Name)]...)
			}
			values = slices.Compact(slices.Sorted(slices.Values(values)))
			for _, t := range twins {
				t.samples[t.column(status.Name)] = values
			}
		}
	}
}

func (t *table) hasRows() bool { return len(t.starts) > 0 }

func (t *table) sameDefinition(other *table) bool {
	return slices.EqualFunc(t.described.Columns, other.described.Columns, func(a, b catalog.Column) bool {
		return a.Name == b.Name && a.FullType == b.FullType && a.Default == b.Default
	})
}

func (t *table) copySamples(from *table) {
	t.emptyPartitionKey, t.unrelated, t.clocks = from.emptyPartitionKey, from.unrelated, from.clocks
	for c, values := range from.samples {
		t.samples[t.column(c.Name)] = values
	}
	for c, starts := range from.starts {
		t.starts[t.column(c.Name)] = starts
	}
}

// column returns the column with exactly this name, or nil.
func (t *table) column(name string) *event.Column {
	return t.only(func(c *event.Column) bool { return c.Name == name })
}

// describe looks up the columns. There are none if the table cannot be seen.
func (t *table) describe(ctx context.Context, c *mysqlconn.Conn, name catalog.TableName) error {
	described, err := catalog.Find(ctx, c, statementTimeout, name)
	if described != nil {
		t.define(described)
	}
	return err
}

func (t *table) define(described *catalog.Table) {
	t.described = described
	t.columns = described.EventColumns()
	for _, column := range described.Columns {
		if column.AutoIncrement {
			t.autoIncrement = column.Name
		}
	}
}

// newestFirst returns an ORDER BY that an index serves, or "". With a random key and no time, the order is arbitrary.
func (t *table) newestFirst() string {
	column := t.autoIncrement
	if created := t.createdAt(); column == "" && created != nil && t.described.BeginsIndex(created.Name) {
		column = created.Name
	} else if key := t.only(isKey); column == "" && key != nil {
		column = key.Name
	}
	if column == "" {
		return ""
	}
	return " ORDER BY " + sqlname.Quote(column) + " DESC"
}

func isKey(c *event.Column) bool { return c.PrimaryKey }
