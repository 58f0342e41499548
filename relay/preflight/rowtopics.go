package preflight

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"outbox-relay/binlog"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/router"
	"outbox-relay/router/debezium"
)

// topicColumn matches a template with one column. Its groups are the text before it, the column and the text after it.
var topicColumn = regexp.MustCompile(`^([\w.-]*)\{(\w+)(?:\|or:@table)?(?:\|topic)?\}([\w.-]*)$`)

// unfiltered matches the values that those filters leave as they are.
var unfiltered = regexp.MustCompile(`^[\w.-]{1,249}$`)

const sampledRows = 10_000

// unusedTopics returns those of the topics that only a topic column matches, and that no recent row has in it. A table
// that is empty or cannot be read rules nothing out.
func (p *plan) unusedTopics(ctx context.Context, topics []string) []string {
	unused := slices.Clone(topics)
	for _, u := range p.topics() {
		if len(unused) == 0 {
			break
		}

		mayUse := u.Matches
		if prefixOf(u) == "" { // so it matches the topics of other teams too
			if recent := p.recentTopics(ctx, u); len(recent) > 0 {
				mayUse = func(topic string) bool { return slices.Contains(recent, topic) }
			}
		}
		unused = slices.DeleteFunc(unused, mayUse)
	}
	return unused
}

// recentTopics returns the topics that the last rows of a rule's table name, or nil if they are unknown.
func (p *plan) recentTopics(ctx context.Context, u router.TopicUse) []string {
	parts := topicColumn.FindStringSubmatch(p.columnTemplate(u))
	if parts == nil || u.Table.IsPattern() {
		return nil
	}
	before, column, after := parts[1], parts[2], parts[3]

	var rows [][]string
	read := func(c *mysqlconn.Conn) error {
		table, err := catalog.Find(ctx, c, statementTimeout, catalog.TableName(u.Table))
		if table == nil {
			return err
		}

		order := ""
		for _, one := range table.Columns {
			if one.PrimaryKey && table.BeginsIndex(one.Name) {
				order = " ORDER BY " + sqlname.Quote(one.Name) + " DESC"
			}
		}
		rows, err = c.Rows(ctx, statementTimeout, fmt.Sprintf(
			"SELECT DISTINCT topic FROM (SELECT IFNULL(LEFT(%s, 250), '') AS topic FROM %s%s LIMIT %d) recent",
			sqlname.Quote(column), sqlname.QuoteTable(u.Table), order, sampledRows))
		return err
	}
	// The checks of the source report its errors.
	_ = binlog.NewTour(p.Login, p.Addresses).Try(ctx, func(l binlog.Login) error { return mysqlconn.With(ctx, l, read) })

	values := slices.Concat(rows...)
	if slices.ContainsFunc(values, func(value string) bool { return !unfiltered.MatchString(value) }) {
		return nil
	}

	for i, value := range values {
		values[i] = before + value + after
	}
	return values
}

// columnTemplate returns a rule's topic, with the column in place of Debezium's variable if that has its whole value.
func (p *plan) columnTemplate(u router.TopicUse) string {
	var o debezium.Options
	if own := p.Rules[u.Rule].Debezium; own != nil {
		o = *own
	}
	if o.TopicRegex != "" && o.TopicRegex != "(?<routedByValue>.*)" {
		return u.Template
	}
	return strings.Replace(u.Template, "${routedByValue}", "{"+cmp.Or(o.RouteBy, "aggregatetype")+"}", 1)
}
