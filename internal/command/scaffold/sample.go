package scaffold

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/table/mark"
)

const (
	sampledRows     = 100
	sampledStatuses = 1000 // at each end of the table
)

// sample reads the columns' definitions, and some values of those whose content decides something.
func (t *table) sample(ctx context.Context, c *mysqlconn.Conn) error {
	t.defaults = map[string]string{}
	t.indexed = map[string]bool{}
	t.changing = map[string]bool{}
	t.samples, t.starts = map[*event.Column][]string{}, map[*event.Column]string{}
	described, err := c.Rows(ctx, statementTimeout, "SHOW COLUMNS FROM "+t.quotedName())
	if err != nil {
		return err
	}
	for _, row := range described {
		name, extra := row[0], strings.ToLower(row[5])
		t.indexed[name], t.changing[name] = row[3] != "", strings.Contains(extra, "on update")
		if column := t.only(func(c *event.Column) bool { return c.Name == name }); column != nil {
			t.defaults[name] = mark.PlainDefault(column, row[4])
		}
		if strings.Contains(extra, "auto_increment") {
			t.autoIncrement = name
		}
	}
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
	for _, column := range []*event.Column{t.payload(), t.headers(), t.find("queue_name")} {
		if column != nil {
			values := read(column, "IF(LENGTH(%s) <= 65536, CONCAT(%[1]s), '')", t.newestFirst(), sampledRows)
			t.samples[column] = slices.DeleteFunc(values, func(v string) bool { return v == "" })
		}
	}
	for _, column := range t.all(isBinaryUUID) {
		values := read(column, "IFNULL(HEX(%s), '')", t.newestFirst(), sampledRows)
		t.samples[column] = slices.DeleteFunc(values, func(v string) bool { return v == "" })
	}
	statuses, _ := t.statusColumns()
	for _, column := range statuses {
		expression := "IFNULL(LEFT(%s, 255), '" + null + "')"
		if isNumber(column) {
			expression = "IFNULL(CONCAT(%s + 0), '" + null + "')"
		}
		newest := t.newestFirst()
		values := slices.Concat(read(column, expression, newest, sampledStatuses),
			read(column, expression, strings.ReplaceAll(newest, "` DESC", "`"), sampledStatuses))
		t.samples[column] = slices.Compact(slices.Sorted(slices.Values(values)))
	}
	return err
}

// newestFirst returns an ORDER BY that an index serves, or "". With a random key and no time, the order is arbitrary.
func (t *table) newestFirst() string {
	column := t.autoIncrement
	if created := t.createdAt(); column == "" && created != nil && t.indexed[created.Name] {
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
