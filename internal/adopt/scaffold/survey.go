package scaffold

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"

	"outbox-relay/binlog/event"
	"outbox-relay/config"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/table/naming"
)

const newestRows = 10_000

// Survey is what can be guessed of a table that another relay publishes. Any name may be empty.
type Survey struct {
	Source  config.Source // with the mode and the kind of position that the server allows
	Table   *catalog.Table
	Key     []string // the columns that tell rows apart, and that sending leaves alone
	IDs     []string // the columns that may hold an event's id
	Time    string   // when a row was written
	Serial  string   // the AUTO_INCREMENT column
	Newest  uint64   // the last newestRows rows have a higher Serial
	Route   string   // the column that seems to choose the topic
	Type    string   // the column that seems to hold the event's type
	Where   string   // the SQL condition of rows that are meant for Kafka, if its framework stores others too
	Pending string   // the SQL condition of rows that are not marked as sent; empty if no row is marked
	Unclear bool     // it has a status that cannot be understood

	Changing []string // the columns that sending seems to update
	Statuses []string // the columns that are named like a status or an outcome of sending, understood or not
}

// ReadableSource returns the source of base with the binlog, if the server has one that can be read, whatever its mode.
func ReadableSource(ctx context.Context, c *mysqlconn.Conn, base config.Config) (config.Source, error) {
	p := &Proposal{Config: base, notes: map[string][]string{}}
	p.Config.Source.Mode = ""
	err := p.readServer(ctx, c)
	return p.Config.Source, err
}

// SurveyTable describes and samples a table.
func SurveyTable(ctx context.Context, c *mysqlconn.Conn, base config.Config, name catalog.TableName) (*Survey, error) {
	p := &Proposal{Config: base, notes: map[string][]string{}}
	if err := p.readServer(ctx, c); err != nil {
		return nil, err
	}
	t, err := p.add(ctx, c, name, false)
	if err != nil {
		return nil, fmt.Errorf("table %s: %w", name, err)
	}
	s := &Survey{Source: p.Config.Source, Table: t.described, Key: t.rowKey(), Serial: t.autoIncrement}
	for _, column := range t.all(t.mayBeEventID) {
		s.IDs = append(s.IDs, column.Name)
	}
	times := t.creationTimes()
	if len(times) > 0 && (!naming.HasWord(times[0].Name, "publication") || !times[0].Nullable) {
		s.Time = times[0].Name
	}
	if route := cmp.Or(t.findPrefixed(topicNames), t.find(aggregateNames), t.findPrefixed(typeNames)); route != nil {
		s.Route = route.Name
	}
	if eventType := t.findPrefixed(typeNames); eventType != nil {
		s.Type = eventType.Name
	}
	if t.hasExternalizer() {
		s.Where = externalizedRows
	}
	if s.Newest, err = t.serialBefore(ctx, c, newestRows); err != nil {
		return nil, fmt.Errorf("table %s: %w", name, err)
	}
	sending := t.readSending()
	marked, err := t.hasMarks(ctx, c, sending.sent)
	if err != nil {
		return nil, fmt.Errorf("table %s: %w", name, err)
	}
	if marked {
		s.Pending = notTrue(sending.sent)
	}
	for _, column := range t.all(naming.IsSendingStatus) {
		s.Statuses = append(s.Statuses, column.Name)
	}
	for _, o := range t.outcomes() {
		s.Statuses = append(s.Statuses, o.column.Name)
	}
	s.Changing = t.changing()
	s.Unclear = sending.unclear && !marked
	return s, nil
}

// serialBefore returns the AUTO_INCREMENT value before those of the last n rows, or 0.
func (t *table) serialBefore(ctx context.Context, c *mysqlconn.Conn, n int) (uint64, error) {
	if t.autoIncrement == "" {
		return 0, nil
	}
	rows, err := c.Rows(ctx, statementTimeout, fmt.Sprintf("SELECT %s FROM %s%s LIMIT 1 OFFSET %d",
		sqlname.Quote(t.autoIncrement), t.quotedName(), t.newestFirst(), n))
	if len(rows) == 0 {
		return 0, err
	}
	serial, _ := strconv.ParseUint(rows[0][0], 10, 64) // a negative one is no bound
	return serial, nil
}

func (t *table) mayBeEventID(c *event.Column) bool {
	unique := slices.ContainsFunc(t.described.Indexes, func(index catalog.Index) bool {
		return index.Unique && slices.Equal(index.Columns, []string{c.Name})
	})
	return unique || c.Name == t.autoIncrement || isNamed(c, "id "+eventIDNames)
}

// rowKey returns Survey.Key. A table that is partitioned by its status has that in its primary key.
func (t *table) rowKey() []string {
	if t.autoIncrement != "" {
		return []string{t.autoIncrement}
	}
	statuses, _ := t.statusColumns()
	for _, index := range t.described.Indexes {
		nullable := func(name string) bool { return t.column(name) == nil || t.column(name).Nullable }
		if index.Unique && !slices.ContainsFunc(index.Columns, nullable) {
			return slices.DeleteFunc(slices.Clone(index.Columns), func(name string) bool {
				return slices.Contains(statuses, t.column(name))
			})
		}
	}
	return nil
}
