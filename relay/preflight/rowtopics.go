package preflight

import (
	"context"
	"fmt"
	"regexp"
	"slices"

	"outbox-relay/binlog"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/router"
)

// topicColumn matches a template that is one column, and so matches the topics of other teams too.
var topicColumn = regexp.MustCompile(`^\{(\w+)(?:\|or:@table)?(?:\|topic)?\}$`)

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
		if recent := p.recentTopics(ctx, u); len(recent) > 0 {
			mayUse = func(topic string) bool { return slices.Contains(recent, topic) }
		}
		unused = slices.DeleteFunc(unused, mayUse)
	}
	return unused
}

// recentTopics returns the values of a rule's topic column in the last rows of its table, or nil.
func (p *plan) recentTopics(ctx context.Context, u router.TopicUse) []string {
	column := topicColumn.FindStringSubmatch(u.Template)
	if column == nil || u.Table.IsPattern() {
		return nil
	}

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
			sqlname.Quote(column[1]), sqlname.QuoteTable(u.Table), order, sampledRows))
		return err
	}
	// The checks of the source report its errors.
	_ = binlog.NewTour(p.Login, p.Addresses).Try(ctx, func(l binlog.Login) error { return mysqlconn.With(ctx, l, read) })

	values := slices.Concat(rows...)
	if slices.ContainsFunc(values, func(value string) bool { return !unfiltered.MatchString(value) }) {
		return nil
	}
	return values
}
