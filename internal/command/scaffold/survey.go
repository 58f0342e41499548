package scaffold

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/config"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
)

// surveyedRows is how many rows at each end of a table are searched for one that is marked as sent.
const surveyedRows = 50_000

// Survey is what can be guessed of a table that another relay publishes. Any name may be empty.
type Survey struct {
	Source  config.Source // with the mode and the kind of position that the server allows
	Table   *catalog.Table
	IDs     []string // the columns that may hold an event's id
	Time    string   // when a row was written
	Serial  string   // the AUTO_INCREMENT column
	Route   string   // the column that seems to choose the topic
	Pending string   // the SQL condition of rows that are not marked as sent; empty if no row is marked
	Unclear bool     // it has a status that cannot be understood
}

// SurveyTable describes and samples a table.
func SurveyTable(ctx context.Context, c *mysqlconn.Conn, base config.Config, name binlog.TableName) (*Survey, error) {
	p := &Proposal{Config: base, notes: map[string][]string{}}
	if err := p.readServer(ctx, c); err != nil {
		return nil, err
	}
	t, err := p.add(ctx, c, name, false)
	if err != nil {
		return nil, fmt.Errorf("table %s: %w", name, err)
	}
	s := &Survey{Source: p.Config.Source, Table: t.described, Serial: t.autoIncrement}
	for _, column := range t.all(t.mayBeEventID) {
		s.IDs = append(s.IDs, column.Name)
	}
	if times := t.creationTimes(); len(times) > 0 && (!hasWord(times[0], "publication") || !times[0].Nullable) {
		s.Time = times[0].Name
	}
	if route := cmp.Or(t.findPrefixed(topicNames), t.find(aggregateNames), t.findPrefixed(typeNames)); route != nil {
		s.Route = route.Name
	}
	b := t.backlog()
	s.Unclear = b.unclear
	if b.sent == "" {
		return s, nil
	}
	// The ends of a large table do, and keep this from reading all of one that nobody marks.
	newest := t.newestFirst()
	for _, order := range []string{newest, strings.TrimSuffix(newest, " DESC")} {
		marked, err := c.Rows(ctx, statementTimeout, fmt.Sprintf(
			"SELECT 1 FROM (SELECT (%s) AS sent FROM %s%s LIMIT %d) t WHERE sent LIMIT 1",
			b.sent, t.quotedName(), order, surveyedRows))
		if err != nil {
			return nil, fmt.Errorf("table %s: %w", name, err)
		}
		if len(marked) > 0 {
			s.Pending = "(" + b.sent + ") IS NOT TRUE"
			break
		}
	}
	return s, nil
}

func (t *table) mayBeEventID(c *event.Column) bool {
	unique := slices.ContainsFunc(t.described.Indexes, func(index catalog.Index) bool {
		return index.Unique && slices.Equal(index.Columns, []string{c.Name})
	})
	return unique || c.Name == t.autoIncrement || isNamed(c, "id "+eventIDNames)
}
