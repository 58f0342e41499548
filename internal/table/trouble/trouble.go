// Package trouble keeps one table's errors from stopping the other tables. Polling, marking, the audit and retention
// each note the tables on which their work fails, go on with the others, and retry with a backoff.
package trouble

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/support/quote"
)

const (
	// An attempt may wait for a lock while the other tables wait for it. So the longest delay between two attempts is
	// retryStep for each table that fails, up to maxRetry.
	minRetry, retryStep, maxRetry = 100 * time.Millisecond, 5 * time.Second, time.Minute
	// patience is how long a table may be locked or in a migration before that is a problem.
	patience = 5 * time.Second
	// maxListed is how many tables get a problem of their own.
	maxListed = 10
)

// OfTable reports whether the error of a statement on one table may be that table's own, rather than the connection's
// or the server's.
func OfTable(err error) bool {
	if err == nil || errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
		return false
	}
	broken := mysqlconn.Broken(err) || errors.As(err, new(*net.OpError)) || errors.Is(err, net.ErrClosed) ||
		errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
	return !broken && !mysqlconn.ServerUnfit(err)
}

// Tables are the tables on which one kind of work fails. The zero value has none. It is safe for concurrent use.
type Tables struct {
	mu      sync.Mutex
	failing map[catalog.TableName]*failure
}

type failure struct {
	err      error
	attempts int
	since    time.Time
	retry    time.Time
	reported bool // it is a problem
}

// Failed records an attempt. It reports true once, when the table becomes a problem.
func (t *Tables) Failed(table catalog.TableName, err error) (news bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.failing == nil {
		t.failing = map[catalog.TableName]*failure{}
	}
	f := t.failing[table]
	if f == nil {
		f = &failure{since: time.Now()}
		t.failing[table] = f
	}
	f.err = err
	f.attempts++
	limit := min(retryStep*time.Duration(len(t.failing)), maxRetry)
	f.retry = time.Now().Add(backoff.Delay(f.attempts, minRetry, limit))
	if f.reported || isBrief(err) && time.Since(f.since) < patience {
		return false
	}
	f.reported = true
	return true
}

func isBrief(err error) bool {
	return mysqlconn.LockConflict(err) || mysqlconn.ConcurrentDDL(err) || errors.Is(err, catalog.ErrAltered)
}

// Recovered forgets a table, and reports whether it was a problem.
func (t *Tables) Recovered(table catalog.TableName) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	f := t.failing[table]
	delete(t.failing, table)
	return f != nil && f.reported
}

// Keep forgets the tables for which exists returns false.
func (t *Tables) Keep(exists func(catalog.TableName) bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.failing, func(table catalog.TableName, _ *failure) bool { return !exists(table) })
}

// Has reports whether the last attempt on a table has failed.
func (t *Tables) Has(table catalog.TableName) bool { return !t.RetryAt(table).IsZero() }

// RetryAt returns when the next attempt on a table is due, or zero if the table does not fail.
func (t *Tables) RetryAt(table catalog.TableName) time.Time {
	t.mu.Lock()
	defer t.mu.Unlock()
	if f := t.failing[table]; f != nil {
		return f.retry
	}
	return time.Time{}
}

// Len returns the number of tables that fail.
func (t *Tables) Len() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.failing)
}

// Err returns the errors of the tables on which at least so many attempts in a row have failed, or nil.
func (t *Tables) Err(attempts int) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	var errs []error
	for _, table := range t.sorted() {
		if f := t.failing[table]; f.attempts >= attempts && len(errs) < maxListed {
			errs = append(errs, f.err)
		}
	}
	return errors.Join(errs...)
}

// sorted returns the tables by name. mu must be held.
func (t *Tables) sorted() []catalog.TableName {
	return slices.SortedFunc(maps.Keys(t.failing), catalog.TableName.Compare)
}

// Problems returns a problem for each of the first tables. failure begins its message, as "cannot poll" does, and the
// error has to name the table. effect says what follows for the table's rows.
func (t *Tables) Problems(failure, effect string) (problems []problem.Problem) {
	t.mu.Lock()
	defer t.mu.Unlock()
	more := 0
	for _, table := range t.sorted() {
		f := t.failing[table]
		switch {
		case !f.reported:
		case len(problems) == maxListed:
			more++
		default:
			p := problem.From(problem.TableFailing, f.err).After(failure + " ")
			p.Subject, p.Since, p.Effects = table.String(), f.since.UTC(), []string{effect}
			p.Rows.Table = table.String()
			if len(p.Steps) == 0 {
				p.Steps = remedy(f.err)
			}
			problems = append(problems, p.Following([]problem.Code{problem.MySQLUnavailable}, problem.Implied))
		}
	}
	if more > 0 {
		last := &problems[maxListed-1]
		last.Effects = append(last.Effects, fmt.Sprintf("the relay %s %s too", failure, quote.Count(more, "other table")))
	}
	return problems
}

// LogAttrs returns the attributes of the log line for a failing table. The line omits the error's steps, which can be
// long, and refers to the status instead.
func LogAttrs(table catalog.TableName, err error) []any {
	return []any{"table", table.String(), "err", problem.From(problem.TableFailing, err).What,
		"see", "outbox-relay status"}
}

func remedy(err error) problem.Steps {
	if mysqlconn.TableDenied(err) {
		return problem.Steps{problem.GrantsStep()}
	}
	return problem.Steps{problem.Run(problem.Fix, "to find out what is wrong with the table, run", "outbox-relay check")}
}
