package pendingrows

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/table/trouble"
	"outbox-relay/router"
)

// This file keeps a table that cannot be polled or marked out of the way of the others.

// handlePollError returns nil if polling can go on, with this table or with the others. Otherwise it returns a
// *binlog.SourceError if no table can be polled, or err. fresh says that the attempt began by describing the table.
func (p *Poller) handlePollError(ctx context.Context, t *table, err error, fresh bool) error {
	t.layout = nil
	unreadable := fresh && undecodable(err)
	transient := mysqlconn.LockConflict(err) || outbox.MetMigration(err) ||
		mysqlconn.HasCode(err, mysqlconn.CodeInterrupted)
	switch {
	case unreadable:
	case mysqlconn.Broken(err), p.conn.Confirm(ctx) != nil:
		return fmt.Errorf("polling %s: %w", t.name, err)
	case mysqlconn.TimedOut(err) && p.conn.ExtendQueryLimit(): // without an index, a search cannot be made smaller
		return nil
	case transient:
	case !fresh, errors.Is(err, errAltered), !t.failsAgain(ctx, p.conn):
		p.refreshedAt = time.Time{} // it may have matched a pattern and been dropped
		return nil
	}
	err = p.opts.Grants.Advise(p.conn.Conn, err, t.name)
	t.queue = nil
	t.vacant = !transient && !unreadable && p.isVacant(ctx, t)
	t.halt = nil
	if !transient { // a halt stands for every table, so its statements cover them
		t.halt = haltAt(t.name, p.opts.Grants.Advise(p.conn.Conn, err, p.namesStartingWith(t)...))
	}
	p.turn++
	isNew := p.failingPolls.Failed(t.name, fmt.Errorf("table %s: %w", t.name, err))
	switch othersWork := p.failingPolls.Len() < len(p.tables); {
	case othersWork, t.vacant:
	case transient:
		return fmt.Errorf("polling %s: %w", t.name, err)
	default:
		return t.halt
	}
	if isNew {
		p.opts.Logger.Warn("cannot poll a table; retrying, and polling the others", trouble.LogAttrs(t.name, err)...)
	}
	t.nextScan = p.failingPolls.RetryAt(t.name)
	if unreadable { // its result was left half read
		p.Close()
	}
	return nil
}

// namesStartingWith returns the names of all tables, and first that of t.
func (p *Poller) namesStartingWith(t *table) []binlog.TableName {
	names := []binlog.TableName{t.name}
	for _, other := range p.tables {
		if other != t {
			names = append(names, other.name)
		}
	}
	return names
}

// isVacant reports whether a table has come under a pattern and has no rows, as between a new tenant's migrations.
func (p *Poller) isVacant(ctx context.Context, t *table) bool {
	if slices.ContainsFunc(p.opts.Marking, func(r outbox.Rule) bool { return r.Table == t.name }) {
		return false
	}
	rows, err := p.conn.Rows(ctx, statementTimeout, "SELECT 1 FROM "+sqlname.QuoteTable(t.name)+" LIMIT 1")
	return err == nil && len(rows) == 0
}

func haltAt(table binlog.TableName, err error) error {
	halt := &binlog.SourceError{
		Reason: binlog.ReasonPoll, Detail: "cannot poll table " + table.String(), Err: err, Retry: true,
	}
	var advised *problem.Error
	switch {
	case errors.As(err, &advised) && !mysqlconn.Refused(err): // a misfit; a hint could not keep a command apart
		halt.Err, halt.Hint = advised.Err, advised.Steps.Line()
	case errors.As(err, new(*router.ColumnError)):
		halt.Hint = "correct the rule or the table"
	}
	return halt
}

// isFailing reports whether a table is left out until it can be polled and marked again.
func (p *Poller) isFailing(t *table) bool {
	return p.failingPolls.Has(t.name) || p.failingMarks.Has(t.name)
}

// failingTables returns the tables that are left out and may have due rows.
func (p *Poller) failingTables() (tables []*table) {
	if p.failingPolls.Len()+p.failingMarks.Len() == 0 {
		return nil
	}
	for _, t := range p.tables {
		if !t.vacant && p.isFailing(t) {
			tables = append(tables, t)
		}
	}
	return tables
}

// WaitingSince returns the time from which rows may be due in the tables that CaughtUp leaves out, or zero.
func (p *Poller) WaitingSince() (since time.Time) {
	for _, t := range p.failingTables() {
		if since.IsZero() || t.caughtUpAt.Before(since) {
			since = t.caughtUpAt
		}
	}
	return since
}

// tableProblems returns the problems of the tables that are left out.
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

// tableError is the error of a statement on a table, rather than of the connection that it needed.
type tableError struct{ error }

func (e tableError) Unwrap() error { return e.error }

// postponeMarks sets a table's claims aside if err is its own and another table can still be marked. They are marked
// later, and the table is not polled until then.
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

// settledToMark returns the settled claims, without those of the tables whose next attempt is not due.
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

// setAsidePostponed sets aside the settled claims of the tables that fail, and forgets the tables that have none left.
func (w *writer) setAsidePostponed() {
	if w.failingMarks.Len() == 0 {
		return
	}
	w.mu.Lock()
	claims := slices.Clone(w.settled)
	w.mu.Unlock()
	left := map[binlog.TableName]bool{}
	for _, c := range claims {
		if w.failingMarks.Has(c.table.name) {
			left[c.table.name] = true
			w.SetAside(c)
		}
	}
	w.failingMarks.Keep(func(name binlog.TableName) bool { return left[name] })
}
