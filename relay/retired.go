package relay

import (
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/router"
)

// retireTables handles the tables of c that no rule watches. After a takeover their removal may not be meant, so the
// first row that is passed becomes a possible loss.
func (l *loader) retireTables(c *checkpoint.Checkpoint) {
	r := l.relay
	c.Retired = r.o.unwatched(c.Retired)
	switch removed := r.o.unwatched(c.Tables); {
	case len(removed) == 0:
	case r.history.followed.Load() && !c.Polling: // polled rows stay pending
		c.Retired = slices.Compact(slices.Sorted(slices.Values(slices.Concat(c.Retired, removed))))
		_, unread := c.Snapshot.Only(func(table string) bool { return router.Watches(r.o.Tables, table) })
		if len(unread) > 0 {
			c.Losses = c.Losses.Add(unwatchedLoss(time.Time{}, unread...), time.Now())
		}
		r.log.Info("no longer publishing tables that the previous instance watched", "tables", strings.Join(removed, ", "))
	case l.token == 0:
		r.log.Warn("the checkpoint has tables that no rule watches", "tables", strings.Join(removed, ", "))
	}
}

func unwatchedLoss(from time.Time, tables ...string) loss.Loss {
	return loss.Loss{
		Reason: loss.UnwatchedTable, From: from, Open: true, Tables: tables,
		Detail: "this instance took over without a rule for a table that the previous one watched, and passes " +
			"its rows until the table is added again with from: snapshot",
	}
}

// retiredTables keeps Checkpoint.Retired during a session.
type retiredTables struct {
	since time.Time // the commit time of the session's start
	lost  func(loss.Loss)
	idle  atomic.Pointer[[]string] // immutable
}

func newRetiredTables(c *checkpoint.Checkpoint, lost func(loss.Loss)) *retiredTables {
	t := &retiredTables{since: c.Last.CommitTime(), lost: lost}
	t.idle.Store(new(c.Retired))
	return t
}

// list returns the tables that have had no row. Safe for concurrent use.
func (t *retiredTables) list() []string { return *t.idle.Load() }

// forSource returns SourceHooks.Retired.
func (t *retiredTables) forSource() (tables []binlog.RetiredTable) {
	for _, table := range t.list() {
		if name, err := router.ParseTableName(table); err == nil {
			tables = append(tables, binlog.RetiredTable{Name: binlog.TableName(name), Passed: func() { t.passed(table) }})
		}
	}
	return tables
}

// passed reports a table once, so that a dismissal lasts. Only the source calls it.
func (t *retiredTables) passed(table string) {
	idle := t.list()
	at := slices.Index(idle, table)
	if at < 0 {
		return
	}
	t.lost(unwatchedLoss(t.since, table)) // first, so that every checkpoint has the table or its loss
	t.idle.Store(new(slices.Concat(idle[:at], idle[at+1:])))
}
