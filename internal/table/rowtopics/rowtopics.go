// Package rowtopics finds out which topics a rule uses if it takes their names from the rows.
package rowtopics

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/table/rowid"
	"outbox-relay/router"
	"outbox-relay/router/debezium"
)

const (
	sampledRows      = 10_000 // for one rule; the tables of a pattern share them
	statementTimeout = 10 * time.Second
	utf8mb4          = 255 // the id of a collation
)

// Recent returns the topics of the newest rows in a rule's tables, sorted. It ignores rows that have no valid topic.
// A table that does not exist yet has no rows, but a table that cannot be read is an error.
func Recent(ctx context.Context, from *mysqlconn.Rotation, rules []router.Rule, u router.TopicUse) ([]string, error) {
	// Conditions on other columns are left out, because a column such as the status may have changed since the row was
	// inserted.
	rule, template := topicRule(&rules[u.Rule], u)
	isOther := func(column string, _ []string) bool {
		return !strings.Contains(template, "{"+column+"}") && !strings.Contains(template, "{"+column+"|")
	}
	maps.DeleteFunc(rule.When, isOther)
	maps.DeleteFunc(rule.WhenNot, isOther)

	topics := map[string]bool{}
	all := func(*mysqlconn.Conn, catalog.TableName) string { return "TRUE" }
	err := sampleTables(ctx, from, router.Options{Rules: []router.Rule{rule}}, u.Table, all,
		func(row Row) { topics[row.Topic] = true })
	delete(topics, "")
	return slices.Sorted(maps.Keys(topics)), err
}

// Row describes where one row would be published.
type Row struct {
	Topic    string         // empty if the row has no valid topic, or if the rules ignore the row
	Poison   *router.Poison // the router's error for the row, or nil
	Selected bool           // the row meets its table's Condition
}

// Condition returns an SQL condition on the rows of a table, or "" if the table should not be read.
type Condition func(*mysqlconn.Conn, catalog.TableName) string

// EachRecent visits the newest rows of the tables that match a name or a pattern. Unlike Recent, it applies all rules
// and all their conditions to the current values of a row, as a snapshot and polling do. uses are the topics of all the
// rules in o.
func EachRecent(
	ctx context.Context, from *mysqlconn.Rotation, o router.Options, uses []router.TopicUse, tables router.TableName,
	where Condition, visit func(Row),
) error {
	o.Rules = slices.Clone(o.Rules)
	for _, u := range uses {
		o.Rules[u.Rule], _ = topicRule(&o.Rules[u.Rule], u)
	}
	return sampleTables(ctx, from, o, tables, where, visit)
}

// sampleTables routes the newest rows of the tables that match a name or a pattern.
func sampleTables(
	ctx context.Context, from *mysqlconn.Rotation, o router.Options, pattern router.TableName,
	where Condition, visit func(Row),
) error {
	return from.First(ctx, func(c *mysqlconn.Conn) (err error) {
		tables := []catalog.TableName{catalog.TableName(pattern)}
		if pattern.IsPattern() {
			tables, err = catalog.MatchingTables(ctx, c, statementTimeout, tables[0], true)
		}
		if len(tables) == 0 {
			return cmp.Or(err, fmt.Errorf("no table that the user may read matches %s", pattern))
		}

		for _, name := range tables {
			err := sample(ctx, c, name, o, max(sampledRows/len(tables), 1), where(c, name), visit)
			if err != nil && !mysqlconn.TableMissing(err) {
				return fmt.Errorf("table %s: %w", name, err)
			}
		}
		return nil
	})
}

// topicRule returns a rule that chooses the same topics as the given rule, and reads only the columns of its topic and
// its conditions. template refers to the columns of the topic.
func topicRule(rule *router.Rule, u router.TopicUse) (_ router.Rule, template string) {
	out, template := router.Rule{Preset: "none", Topic: u.Template, Key: "k", Value: "v"}, u.Template
	if rule.Preset == "debezium" {
		o := cmp.Or(rule.Debezium, new(debezium.Options))
		column := cmp.Or(o.RouteBy, "aggregatetype")
		template = "{" + column + "}"
		out = router.Rule{Preset: rule.Preset, Debezium: &debezium.Options{
			ID: column, Key: column, Payload: column, RouteBy: column,
			TopicRegex: o.TopicRegex, TopicReplacement: o.TopicReplacement, NoContextHeaders: true,
		}}
	}

	out.Table, out.When, out.WhenNot, out.Otherwise = rule.Table, maps.Clone(rule.When), maps.Clone(rule.WhenNot), "ignore"
	return out, template
}

// sample routes the newest rows of a table. It selects the result of the condition instead of filtering by it, because
// a filter could make the server read the whole table.
func sample(
	ctx context.Context, c *mysqlconn.Conn, name catalog.TableName, o router.Options, limit int,
	condition string, visit func(Row),
) error {
	if condition == "" {
		return nil
	}

	table, err := catalog.Describe(ctx, c, statementTimeout, name)
	if err != nil {
		return err
	}
	routes, err := router.New(o)
	if err != nil {
		return err
	}
	binding, err := routes.Bind(asText(name, table))
	if err != nil {
		return err
	}

	selected, order := slices.Repeat([]string{"NULL"}, len(table.Columns)), ""
	for i, column := range table.Columns {
		if binding.Reads(i) {
			selected[i] = sqlname.Quote(column.Name)
		}
		if column.PrimaryKey && table.BeginsIndex(column.Name) {
			order = " ORDER BY " + sqlname.Quote(column.Name) + " DESC"
		}
	}
	selected = append(selected, "("+condition+"\n) IS TRUE") // the line break ends a trailing SQL comment
	rows, err := c.Select(ctx, statementTimeout, statementTimeout,
		fmt.Sprintf("SELECT %s FROM %s%s LIMIT %d", strings.Join(selected, ", "), sqlname.QuoteTable(name), order, limit))
	if err != nil {
		return err
	}

	var rec router.Record
	values, cells := make([][]byte, len(selected)), make([]event.Cell, len(table.Columns))
	for {
		if ok, err := rows.Next(values); !ok {
			return err
		}
		for i, value := range values[:len(cells)] {
			cells[i] = event.Cell{State: event.CellValue, Raw: value}
			if value == nil {
				cells[i].State = event.CellNull
			}
		}
		_, err := routes.Route(binding, cells, router.Meta{}, 0, &rec) // the topic stays empty if there is none
		poison, _ := errors.AsType[*router.Poison](err)
		visit(Row{Topic: rec.Topic, Poison: poison, Selected: string(values[len(cells)]) == "1"})
	}
}

// asText describes a table's rows as SELECT returns them, with every value as text or bytes.
func asText(name catalog.TableName, table *catalog.Table) *event.Table {
	layout := &event.Table{Schema: name.Schema, Name: name.Name, HasNames: true, FoldCase: true}
	for _, column := range table.EventColumns() {
		if !rowid.IsBinary(&column) {
			column = event.Column{Name: column.Name, Type: event.ColumnBlob, Meta: 4, Collation: utf8mb4}
		}
		layout.Columns = append(layout.Columns, column)
	}
	return layout
}
