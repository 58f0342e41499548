package afterpublish

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strconv"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/binlog/value"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/table/rowscan"
	"outbox-relay/router"
)

// markTimeTolerance widens the time of earlier rules, since marks come late and clocks differ.
const markTimeTolerance = time.Minute

// EarlierRules are those that marked rows until a change. Their policies do not matter.
type EarlierRules struct {
	Rules outbox.Rules
	Since time.Time // zero if they were in use before the history began
	Until time.Time
}

// ruleFilter keeps retention away from rows that another program may have marked as published: those that match neither
// today's rules nor the rules of their time. Conditions cannot all be written in SQL, so it reads the rows and asks a
// router.
type ruleFilter struct {
	rowReader

	selectors  []periodSelector
	matchesAll bool
	unmatched  int // rows that matching has read and left out
}

// periodSelector applies to the rows that were marked between two times, which are zero for today's rules.
type periodSelector struct {
	outbox.Selector

	since, until time.Time
}

func newRuleFilter(w *writer, t *Table) *ruleFilter {
	f := &ruleFilter{rowReader: rowReader{w: w, t: t}}
	f.addRules(w.o.Rules, time.Time{}, time.Time{})
	f.matchesAll = slices.ContainsFunc(f.selectors, func(s periodSelector) bool { return len(s.When)+len(s.WhenNot) == 0 })
	if !f.matchesAll && t.PublishedAt != nil {
		f.extraSQL = t.publishedAgeSQL()
		for _, earlier := range w.o.Earlier {
			f.addRules(earlier.Rules, earlier.Since.Add(-markTimeTolerance), earlier.Until.Add(markTimeTolerance))
		}
	}
	return f
}

// addRules leaves out the conditions on columns that marking changes. They held when the row was published.
func (f *ruleFilter) addRules(rules outbox.Rules, since, until time.Time) {
	t := f.t
	for i, s := range rules.Selectors() {
		if r := &rules[i]; r.Covers(t.Name, f.w.session.FoldCase) && !r.Excludes(t.Name) {
			s.Table = router.TableName(t.Name).String()
			s.When, s.WhenNot = t.withoutMarkingConditions(s.When), t.withoutMarkingConditions(s.WhenNot)
			f.selectors = append(f.selectors, periodSelector{s, since, until})
		}
	}
}

// markingColumns returns the indexes of the columns that marking writes.
func (t *Table) markingColumns() (indexes []int) {
	written := append([]*event.Column{t.Status, t.PublishedAt, t.Attempts, t.LastError}, t.Touched...)
	for i := range t.Columns {
		if slices.Contains(written, &t.Columns[i]) {
			indexes = append(indexes, i)
		}
	}
	return indexes
}

// withoutMarkingConditions returns the conditions that marking cannot change. A condition can be an expression, so the router says
// which columns it needs.
func (t *Table) withoutMarkingConditions(conditions map[string][]string) map[string][]string {
	others := slices.Clone(t.Columns)
	for _, i := range slices.Backward(t.markingColumns()) {
		others = slices.Delete(others, i, i+1)
	}
	out := maps.Clone(conditions)
	maps.DeleteFunc(out, func(key string, values []string) bool {
		s := outbox.Selector{Table: router.TableName(t.Name).String(), WhenNot: map[string][]string{key: values}}
		binds := func(columns []event.Column) bool {
			_, err := bindSelector(s, &event.Table{
				Schema: t.Name.Schema, Name: t.Name.Name, Columns: columns, HasNames: true, HasSigns: true,
			})
			return err == nil
		}
		return !binds(others) && binds(t.Columns)
	})
	return out
}

// bindSelector returns the test whether a row of a table matches.
func bindSelector(s outbox.Selector, t *event.Table) (func(*binlog.Row) bool, error) {
	rules, err := outbox.SelectingRouter([]outbox.Selector{s})
	if err != nil {
		return nil, err
	}
	binding, err := rules.Bind(t)
	var rec router.Record
	return func(r *binlog.Row) bool {
		outcome, _ := rules.Route(binding, r.Cells, router.Meta{}, 0, &rec)
		return outcome == router.Routed
	}, err
}

// matchingRows returns those of rows that a rule matches.
func (f *ruleFilter) matchingRows(ctx context.Context, rows []*row, unreadable func(*row, error) error) ([]*row, error) {
	if f.matchesAll {
		return rows, nil
	}
	var (
		matched []*row
		tests   []func(*binlog.Row) bool // one router for all would refuse rules that have become equal
		id      rowIdentifier
	)
	key := f.t.KeyNames()
	err := f.read(ctx, rows, func(r *binlog.Row, from *rowscan.Rows) error {
		for _, s := range f.selectors[len(tests):] {
			test, err := bindSelector(s.Selector, r.Table)
			if err != nil {
				if s.until.IsZero() {
					return err
				}
				test = func(*binlog.Row) bool { return false } // a column of an earlier rule was dropped
			}
			tests = append(tests, test)
		}
		for i, s := range f.selectors {
			if s.appliesTo(from) && tests[i](r) {
				matched = append(matched, id.identify(r, key))
				return nil
			}
		}
		f.unmatched++
		return nil
	}, unreadable)
	return matched, err
}

// appliesTo reports whether the current row, whose extra value is publishedAgeSQL, was marked in the selector's time.
func (s periodSelector) appliesTo(rows *rowscan.Rows) bool {
	if s.until.IsZero() {
		return true
	}
	age, err := strconv.ParseFloat(rows.Extra(), 64)
	return err == nil && age >= time.Since(s.until).Seconds() && age <= time.Since(s.since).Seconds()
}

// rowReader reads whole rows of a table by their keys, on a connection that it opens on demand.
type rowReader struct {
	w        *writer
	t        *Table
	extraSQL string // see rowscan.Query

	conn *mysqlconn.Conn // set up for rowscan
	plan *rowscan.Plan
}

func (f *rowReader) close() {
	if f.conn != nil {
		f.conn.Close()
	}
	f.conn, f.plan = nil, nil
}

// switchTable turns the reader to a table, and keeps its connection.
func (f *rowReader) switchTable(w *writer, t *Table) {
	if f.t != t {
		*f = rowReader{w: w, t: t, conn: f.conn}
	}
}

func (f *rowReader) open(ctx context.Context) (err error) {
	if f.conn == nil {
		if f.conn, err = mysqlconn.Dial(ctx, f.w.session.Login); err != nil {
			return err
		}
		if err := rowscan.Prepare(ctx, f.conn); err != nil {
			return err
		}
	}

	if f.plan, err = rowscan.NewPlan(ctx, f.conn, f.t.Name, ""); err != nil {
		return err
	}
	if f.plan == nil || len(f.plan.Layout().Columns) != len(f.t.Columns) {
		return errors.New("the table is being altered")
	}
	f.plan.Layout().FoldCase = f.w.session.FoldCase
	return nil
}

// read visits rows, which must be in key order. It steps over one that has an unreadable value.
func (f *rowReader) read(
	ctx context.Context, rows []*row, visit func(*binlog.Row, *rowscan.Rows) error, unreadable func(*row, error) error,
) error {
	for len(rows) > 0 {
		if f.plan == nil {
			if err := f.open(ctx); err != nil {
				return err
			}
		}
		result, err := f.plan.Select(ctx, f.conn, rowscan.Query{
			Conditions: []string{keyIn(f.t.KeyNames(), rows)},
			Limit:      len(rows), RowLimit: f.w.o.RowLimit, Timeout: statementTimeout, Extra: f.extraSQL,
		})
		if err != nil {
			return err
		}
		var r binlog.Row
		ok, err := result.Next(&r)
		for ; ok; ok, err = result.Next(&r) {
			if err := visit(&r, result); err != nil {
				return err
			}
			rows = rows[1:]
		}
		if mysqlconn.TimedOut(err) && f.conn.ExtendQueryLimit() {
			continue
		}
		if !errors.Is(err, value.ErrMalformed) {
			return err
		}
		f.close()
		if err := unreadable(rows[0], err); err != nil {
			return err
		}
		rows = rows[1:]
	}
	return nil
}
