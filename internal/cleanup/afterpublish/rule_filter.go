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

// This file keeps retention from deleting rows that the relay never published. A table can be shared: for example, the
// relay's rule matches only rows with type = 'order', and another program publishes and marks the rest. So retention
// deletes an expired row only if a current rule matches it, or an earlier rule that applied when the row was marked.
// Not every condition of a rule can be written in SQL, so ruleFilter reads the whole rows and tests them with a router.
//
// The file also has rowReader, which reads whole rows by their keys for the filter and for other parts of the package.

// markTimeTolerance is added to both ends of the time in which earlier rules applied. A row is marked a little after it
// is published, and the clocks of the relay and the server can differ.
const markTimeTolerance = time.Minute

// EarlierRules are rules that applied from Since to Until. Only their tables and conditions are used, not their
// policies.
type EarlierRules struct {
	Rules outbox.Rules
	Since time.Time // zero if the rules already applied when the rule history began
	Until time.Time
}

// ruleFilter selects the rows of one table that the relay's rules match. The caller must close it.
type ruleFilter struct {
	rowReader

	selectors  []periodSelector // the current rules first, then the earlier ones
	matchesAll bool             // a current rule has no conditions left (see addRules), so no row has to be read
	unmatched  int              // the number of rows that matchingRows has read and rejected
}

// periodSelector is the table and the conditions of one rule. It applies to the rows that were marked between since and
// until. Both times are zero for a current rule, which applies to all rows.
type periodSelector struct {
	outbox.Selector

	since, until time.Time
}

// newRuleFilter returns the filter for table t. It reads from the server to which w is connected.
func newRuleFilter(w *writer, t *Table) *ruleFilter {
	f := &ruleFilter{w: w, t: t}
	// The current rules have no period. If addRules leaves one of them without conditions, that rule matches every row.
	f.addRules(w.o.Rules, time.Time{}, time.Time{})
	f.matchesAll = slices.ContainsFunc(f.selectors, func(s periodSelector) bool { return len(s.When)+len(s.WhenNot) == 0 })
	// Earlier rules can be used only if the table records when each row was marked. In other tables, a row that only an
	// earlier rule matches is kept. A zero Since needs no special case, because it is before any row's time.
	if !f.matchesAll && t.PublishedAt != nil {
		f.extraSQL = t.publishedAgeSQL()
		for _, earlier := range w.o.Earlier {
			f.addRules(earlier.Rules, earlier.Since.Add(-markTimeTolerance), earlier.Until.Add(markTimeTolerance))
		}
	}
	return f
}

// addRules adds a selector for each of the rules that covers the filter's table. It drops conditions on columns that
// marking changes. For example, status = 'PENDING' was true when a row was published, but is false for every marked
// row. A selector can therefore match more rows than its rule did.
func (f *ruleFilter) addRules(rules outbox.Rules, since, until time.Time) {
	t := f.t
	for i, s := range rules.Selectors() {
		// The rule's name or pattern must match the table, and no condition on @table or @database may rule the table out.
		if r := &rules[i]; r.Covers(t.Name, f.w.session.FoldCase) && !r.Excludes(t.Name) {
			s.Table = router.TableName(t.Name).String()
			s.When, s.WhenNot = t.withoutMarkingConditions(s.When), t.withoutMarkingConditions(s.WhenNot)
			f.selectors = append(f.selectors, periodSelector{s, since, until})
		}
	}
}

// markingColumns returns the indexes of the columns that marking writes. Those include t.Touched, the columns that
// MySQL itself sets with ON UPDATE CURRENT_TIMESTAMP.
func (t *Table) markingColumns() (indexes []int) {
	written := append([]*event.Column{t.Status, t.PublishedAt, t.Attempts, t.LastError}, t.Touched...)
	for i := range t.Columns {
		if slices.Contains(written, &t.Columns[i]) {
			indexes = append(indexes, i)
		}
	}
	return indexes
}

// withoutMarkingConditions returns a copy of a rule's conditions without those that read a column that marking writes.
// A condition can be an expression, so its columns are found indirectly: the condition reads such a column if the
// router can bind it to the whole table, but not to the table without those columns. A condition that cannot be bound
// to the whole table either is kept, so that matchingRows notices the mismatch.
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

// bindSelector returns a function that reports whether a row of t matches s. It returns an error if the conditions of s
// do not fit the columns of t.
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

// matchingRows reads the given rows, which must be in key order, and returns those that a rule matches. The results are
// new *row values with the checksums of what was just read. They omit the rows that no longer exist, and those that
// cannot be decoded, for which unreadable is called as in read. With matchesAll, nothing is read and the result is rows
// itself.
func (f *ruleFilter) matchingRows(
	ctx context.Context, rows []*row, unreadable func(*row, error) error,
) ([]*row, error) {
	if f.matchesAll {
		return rows, nil
	}

	var (
		matched []*row
		// Each selector gets its own router. A single router would reject rules that have become identical after conditions
		// were dropped.
		tests []func(*binlog.Row) bool
		id    rowIdentifier
	)

	key := f.t.KeyNames()
	err := f.read(ctx, rows, func(r *binlog.Row, from *rowscan.Rows) error {
		// Bind the selectors when the first row arrives, because that row provides the columns. tests[i] belongs to
		// f.selectors[i], so this loop does nothing for later rows.
		for _, s := range f.selectors[len(tests):] {
			test, err := bindSelector(s.Selector, r.Table)
			if err != nil {
				// Only a current rule has no end, and a current rule must fit the table.
				if s.until.IsZero() {
					return err
				}
				// An earlier rule reads a column that has since been dropped, so it matches nothing.
				test = func(*binlog.Row) bool { return false }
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

// appliesTo reports whether the current row of rows was marked while the selector's rule applied. The row's extra value
// must be the seconds since it was marked, as selected by publishedAgeSQL. A current rule, whose until is zero, applies
// to every row. An earlier rule does not apply to a row of unknown age.
func (s periodSelector) appliesTo(rows *rowscan.Rows) bool {
	if s.until.IsZero() {
		return true
	}
	age, err := strconv.ParseFloat(rows.Extra(), 64)
	return err == nil && age >= time.Since(s.until).Seconds() && age <= time.Since(s.since).Seconds()
}

// ignoreUnreadable makes rowReader.read leave out a row that cannot be decoded, without reporting it.
func ignoreUnreadable(*row, error) error { return nil }

// rowReader reads whole rows of a table by their keys. It opens its own connection on first use, because package
// rowscan needs special session settings.
type rowReader struct {
	w        *writer // provides the server's address and the options
	t        *Table
	extraSQL string // an optional expression to select with each row, which rowscan.Rows.Extra returns

	conn *mysqlconn.Conn
	plan *rowscan.Plan // describes how to read t; nil until open has been called for t
}

func (f *rowReader) close() {
	if f.conn != nil {
		f.conn.Close()
	}
	f.conn, f.plan = nil, nil
}

// switchTable makes the reader read from table t. It keeps the connection.
func (f *rowReader) switchTable(w *writer, t *Table) {
	if f.t != t {
		*f = rowReader{w: w, t: t, conn: f.conn}
	}
}

// open connects if necessary, and prepares the reading of the table. It fails if the table's number of columns has
// changed since f.t was described.
func (f *rowReader) open(ctx context.Context) (err error) {
	if f.conn == nil {
		if f.conn, err = mysqlconn.Dial(ctx, f.w.session.Login); err != nil {
			return err
		}
		if err := rowscan.Prepare(ctx, f.conn); err != nil {
			return err
		}
	}

	// The plan is nil if the table no longer exists.
	if f.plan, err = rowscan.NewPlan(ctx, f.conn, f.t.Name, keyOrder); err != nil {
		return err
	}
	if f.plan == nil || len(f.plan.Layout().Columns) != len(f.t.Columns) {
		return errors.New("the table is being altered")
	}
	f.plan.Layout().FoldCase = f.w.session.FoldCase
	return nil
}

// read selects the given rows, which must be in key order, and calls visit for each row that still exists. visit also
// gets the query's result, whose Extra method returns the value of extraSQL for that row. If a row has a value that
// cannot be decoded, read calls unreadable and continues with the next row. An error from either function ends the
// read.
//
// read tracks its progress by dropping one element of rows for each row that it receives. If some of the rows no longer
// exist, rows[0] is therefore behind the result. After a timeout or a row that cannot be decoded, read can then visit a
// row twice, or also pass an earlier row to unreadable.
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

		// After a timeout, select the remaining rows with a longer time limit, if the limit can still be raised.
		if mysqlconn.TimedOut(err) && f.conn.ExtendQueryLimit() {
			continue
		}
		if !errors.Is(err, value.ErrMalformed) {
			return err
		}

		// The rest of the result is unread, so the connection cannot be used again. Skip the row and reconnect.
		f.close()
		if err := unreadable(rows[0], err); err != nil {
			return err
		}
		rows = rows[1:]
	}
	return nil
}
