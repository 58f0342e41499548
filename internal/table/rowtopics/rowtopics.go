// Package rowtopics finds out which topics a rule uses if it takes their names from the rows.
package rowtopics

import (
	"cmp"
	"context"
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
	topics := map[string]bool{}
	err := from.First(ctx, func(c *mysqlconn.Conn) (err error) {
		tables := []catalog.TableName{catalog.TableName(u.Table)}
		if u.Table.IsPattern() {
			tables, err = catalog.MatchingTables(ctx, c, statementTimeout, tables[0], true)
		}
		if len(tables) == 0 {
			return cmp.Or(err, fmt.Errorf("no table that the user may read matches %s", u.Table))
		}

		for _, name := range tables {
			err := sample(ctx, c, name, topicRule(&rules[u.Rule], u), max(sampledRows/len(tables), 1), topics)
			if err != nil && !mysqlconn.TableMissing(err) {
				return fmt.Errorf("table %s: %w", name, err)
			}
		}
		return nil
	})
	delete(topics, "")
	return slices.Sorted(maps.Keys(topics)), err
}

// topicRule returns a rule that chooses the same topics as the given rule, and reads no other columns. Conditions on
// other columns are left out, because a column such as the status may have changed since the row was inserted.
func topicRule(rule *router.Rule, u router.TopicUse) router.Rule {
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

	isOther := func(column string, _ []string) bool {
		return !strings.Contains(template, "{"+column+"}") && !strings.Contains(template, "{"+column+"|")
	}
	out.Table, out.When, out.WhenNot, out.Otherwise = rule.Table, maps.Clone(rule.When), maps.Clone(rule.WhenNot), "ignore"
	maps.DeleteFunc(out.When, isOther)
	maps.DeleteFunc(out.WhenNot, isOther)
	return out
}

// sample routes the newest rows of a table, and adds their topics to a set.
func sample(
	ctx context.Context, c *mysqlconn.Conn, name catalog.TableName, rule router.Rule, limit int, topics map[string]bool,
) error {
	table, err := catalog.Describe(ctx, c, statementTimeout, name)
	if err != nil {
		return err
	}
	routes, err := router.New(router.Options{Rules: []router.Rule{rule}})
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
	rows, err := c.Select(ctx, statementTimeout, statementTimeout,
		fmt.Sprintf("SELECT %s FROM %s%s LIMIT %d", strings.Join(selected, ", "), sqlname.QuoteTable(name), order, limit))
	if err != nil {
		return err
	}

	var rec router.Record
	values, cells := make([][]byte, len(selected)), make([]event.Cell, len(selected))
	for {
		if ok, err := rows.Next(values); !ok {
			return err
		}
		for i, value := range values {
			cells[i] = event.Cell{State: event.CellValue, Raw: value}
			if value == nil {
				cells[i].State = event.CellNull
			}
		}
		_, _ = routes.Route(binding, cells, router.Meta{}, 0, &rec) // the topic stays empty if there is none
		topics[rec.Topic] = true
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
