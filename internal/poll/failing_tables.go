package poll

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/table/trouble"
	"outbox-relay/router"
)

// This file keeps a table that cannot be polled or marked from stopping the other tables. The failing table is retried
// with a backoff, and its rows wait in order.

// handlePollError decides how to continue after a poll of t has failed. fresh is true if that poll began by describing
// the table, so that an outdated layout cannot be the cause. The result is one of these:
//   - nil: polling continues, with this table or with the others.
//   - A *binlog.SourceError: no table can be polled, and the relay halts.
//   - Any other error: Next reconnects and tries again.
func (p *Poller) handlePollError(ctx context.Context, t *table, err error, fresh bool) error {
	t.layout = nil // the next attempt describes the table again
	unreadable := fresh && undecodable(err)
	transient := mysqlconn.LockConflict(err) || outbox.MetMigration(err) ||
		mysqlconn.HasCode(err, mysqlconn.CodeInterrupted)

	// The cases that return do not count as failures of the table. The empty cases do, and continue below.
	switch {
	case unreadable: // tested first, because read may have closed the connection
	case mysqlconn.Broken(err), p.conn.Confirm(ctx) != nil:
		return fmt.Errorf("polling %s: %w", t.name, err)
	case mysqlconn.TimedOut(err) && p.conn.ExtendQueryLimit(): // without an index, a scan cannot be made smaller
		return nil
	case transient:
	case !fresh, errors.Is(err, errAltered), !t.failsAgain(ctx, p.conn):
		// A migration may explain the error: the layout was an old one, the table was altered during the poll, or this is the
		// first failure with this definition, which failsAgain records. So try again at once. Refresh the list of tables
		// first, in case the table matched a pattern and has been dropped.
		p.refreshedAt = time.Time{}
		return nil
	}

	err = p.opts.Grants.Advise(p.conn.Conn, err, t.name)
	t.discardQueue()
	t.failsWhileEmpty = !transient && !unreadable && p.isEmptyPatternMatch(ctx, t)
	t.halt = nil
	if !transient { // a halt stops every table, so the GRANT statements in its advice cover them all
		t.halt = haltAt(t.name, p.opts.Grants.Advise(p.conn.Conn, err, p.namesStartingWith(t)...))
	}

	p.turn++
	isNew := p.failingPolls.Failed(t.name, fmt.Errorf("table %s: %w", t.name, err))
	switch othersWork := p.failingPolls.Len() < len(p.tables); {
	case othersWork, t.failsWhileEmpty:
	case transient:
		return fmt.Errorf("polling %s: %w", t.name, err)
	default:
		return t.halt
	}

	if isNew {
		p.opts.Logger.Warn("cannot poll a table; retrying, and polling the others", trouble.LogAttrs(t.name, err)...)
	}
	t.nextScan = p.failingPolls.RetryAt(t.name)
	if unreadable { // the result may have been left half read
		p.Close()
	}
	return nil
}

// namesStartingWith returns the name of t, followed by the names of all other tables.
func (p *Poller) namesStartingWith(t *table) []catalog.TableName {
	names := []catalog.TableName{t.name}
	for _, other := range p.tables {
		if other != t {
			names = append(names, other.name)
		}
	}
	return names
}

// isEmptyPatternMatch reports whether a table is empty and is matched only by a pattern. That is normal for a new
// tenant's table between two of its migrations, and no reason to halt.
func (p *Poller) isEmptyPatternMatch(ctx context.Context, t *table) bool {
	if slices.ContainsFunc(p.opts.Marking, func(r outbox.Rule) bool { return r.Table == t.name }) {
		return false
	}
	rows, err := p.conn.Rows(ctx, statementTimeout, "SELECT 1 FROM "+sqlname.QuoteTable(t.name)+" LIMIT 1")
	return err == nil && len(rows) == 0
}

// haltAt returns the error with which the relay halts if a table cannot be polled.
func haltAt(table catalog.TableName, err error) error {
	halt := &binlog.SourceError{
		Reason: binlog.ReasonPoll, Detail: "cannot poll table " + table.String(), Err: err, Retry: true,
	}
	var advised *problem.Error
	switch {
	case errors.As(err, &advised) && !mysqlconn.Refused(err): // the table does not fit the configuration
		halt.Err, halt.Steps = advised.Err, advised.Steps
	case errors.As(err, new(*router.ColumnError)):
		halt.Steps = problem.Hint("correct the rule or the table")
	}
	return halt
}

// isFailing reports whether the table's last poll or its last mark has failed.
func (p *Poller) isFailing(t *table) bool {
	return p.failingPolls.Has(t.name) || p.failingMarks.Has(t.name)
}

// failingTables returns the failing tables that may have due rows.
func (p *Poller) failingTables() (tables []*table) {
	if p.failingPolls.Len()+p.failingMarks.Len() == 0 {
		return nil
	}
	for _, t := range p.tables {
		if !t.failsWhileEmpty && p.isFailing(t) {
			tables = append(tables, t)
		}
	}
	return tables
}

// WaitingSince returns the earliest time from which rows may have been due in the failing tables, which CaughtUp leaves
// out. It returns the zero time if there is no such table.
func (p *Poller) WaitingSince() (since time.Time) {
	for _, t := range p.failingTables() {
		if since.IsZero() || t.caughtUpAt.Before(since) {
			since = t.caughtUpAt
		}
	}
	return since
}

// tableProblems returns the problems that report the failing tables.
func (p *Poller) tableProblems() []problem.Problem {
	problems := slices.Concat(
		p.failingPolls.Problems("cannot poll", "its rows are not published until the table can be polled again"),
		p.failingMarks.Problems("cannot mark the rows of",
			"no further rows of this table are published until they can be marked again"))

	failing := p.failingTables()
	for i := range problems {
		found := &problems[i]
		found.Blocks = slices.ContainsFunc(failing, func(t *table) bool { return t.name.String() == found.Subject })
		if !found.Blocks {
			found.Effects[0] = "the table is empty, so no rows are waiting"
		}
		found.Follows = append(slices.Clip(found.Follows), problem.Halted)
	}
	return problems
}

// tableError wraps the error of a statement on a table, as opposed to an error in connecting or committing.
type tableError struct{ error }

func (e tableError) Unwrap() error { return e.error }

// postponeMarks records that the marks of t fail, and reports whether the writer may continue with the other tables.
// That requires an error that is specific to t, and another table that can still be marked. t is not polled again until
// its marks succeed.
func (w *writer) postponeMarks(t *table, err error) bool {
	others := int(w.tableCount.Load()) - w.failingMarks.Len()
	if !w.failingMarks.Has(t.name) {
		others--
	}
	if others <= 0 || !errors.As(err, new(tableError)) || !trouble.OfTable(err) {
		return false
	}

	if w.failingMarks.Failed(t.name, err) {
		w.opts.Logger.Warn("cannot mark the rows of a table; retrying, and polling the others",
			trouble.LogAttrs(t.name, err)...)
	}
	return true
}

// settledToMark returns the settled claims, except those whose marks are postponed to a later time.
func (w *writer) settledToMark() []*Claim {
	w.mu.Lock()
	claims := slices.Clone(w.settled)
	w.mu.Unlock()
	if w.failingMarks.Len() == 0 {
		return claims
	}
	now := time.Now()
	return slices.DeleteFunc(claims, func(c *Claim) bool { return w.failingMarks.RetryAt(c.table.name).After(now) })
}

// setAsidePostponed sets aside the claims whose marks are postponed, so that they do not use up maxInFlight and stop
// the other tables. A table without such claims stops counting as failing.
func (w *writer) setAsidePostponed() {
	if w.failingMarks.Len() == 0 {
		return
	}
	w.mu.Lock()
	claims := slices.Clone(w.settled)
	w.mu.Unlock()

	left := map[catalog.TableName]bool{}
	for _, c := range claims {
		if w.failingMarks.Has(c.table.name) {
			left[c.table.name] = true
			w.SetAside(c)
		}
	}
	w.failingMarks.Keep(func(name catalog.TableName) bool { return left[name] })
}
