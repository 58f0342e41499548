package relay

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/router"
)

// A table is "retired" when its rule is removed from the configuration. If the application still writes to that table,
// its rows would go unpublished without any error. This file watches for such rows, and records a possible loss. A
// table that loses its rule through a RENAME TABLE is a stray instead; see renames.go.

// retireTables handles the tables of c that have lost their rules. Such a table may still have unpublished rows, for
// example behind a halt, or because a standby has taken over with outdated rules. The reader therefore keeps looking
// for its INSERTs, and the first one becomes a possible loss. A table whose rows were all published causes no loss.
func (l *loader) retireTables(ctx context.Context, c *checkpoint.Checkpoint) {
	r := l.relay
	c.Retired = r.opts.unwatched(c.Retired)
	removed := r.opts.unwatched(c.Tables)
	if len(removed) == 0 {
		return
	}

	if c.Polling {
		l.reportPendingRows(ctx, c, removed)
	} else {
		c.Retired = slices.Compact(slices.Sorted(slices.Values(slices.Concat(c.Retired, removed))))
		if _, unread := c.Snapshot.Only(r.opts.isPublished); len(unread) > 0 {
			c.Losses = c.Losses.Add(unwatchedLoss(time.Time{}, unread...), time.Now())
		}
	}

	switch {
	case r.history.sawOtherLeader.Load() && !c.Polling:
		r.log.Info("no longer publishing tables that the previous instance watched", "tables", strings.Join(removed, ", "))
	case l.token == 0:
		r.log.Warn("the checkpoint has tables that no rule watches", "tables", strings.Join(removed, ", "))
	}
}

// reportPendingRows adds a possible loss to c for each of the removed tables and patterns that has pending rows.
func (l *loader) reportPendingRows(ctx context.Context, c *checkpoint.Checkpoint, removed []string) {
	r := l.relay
	if r.opts.Wiring.PendingWithoutRule == nil {
		return
	}

	pending, err := r.opts.Wiring.PendingWithoutRule(ctx, c)
	if err != nil { // a table without a rule must not stop the others
		r.log.Warn("cannot look for pending rows in the tables that have lost their rules", "err", Sentence(err))
	}
	for table, since := range pending {
		// The loss names the pattern, because it has room for only a few names. A narrower rule may have replaced it.
		i := slices.IndexFunc(removed, func(name string) bool { return router.Watches([]string{name}, table) })
		if i >= 0 && !r.opts.isPublished(table) {
			c.Losses = c.Losses.Add(unwatchedLoss(since, removed[i]), time.Now())
		}
	}
}

func unwatchedLoss(from time.Time, tables ...string) loss.Loss {
	return loss.Loss{
		Reason: loss.UnwatchedTable, From: from, Open: true, Tables: tables,
		Detail: "a table lost its rule before all of its rows were published",
	}
}

// retiredTables keeps Checkpoint.Retired during a session: the tables that have lost their rules, and have had no
// INSERT since.
type retiredTables struct {
	since      time.Time // the commit time of the position at which the session began; zero if unknown
	recordLoss func(loss.Loss)
	tables     atomic.Pointer[[]string] // immutable
}

func newRetiredTables(c *checkpoint.Checkpoint, lost func(loss.Loss)) *retiredTables {
	t := &retiredTables{since: c.Last.CommitTime(), recordLoss: lost}
	t.tables.Store(new(c.Retired))
	return t
}

// list returns the tables that have had no row. Safe for concurrent use.
func (t *retiredTables) list() []string { return *t.tables.Load() }

// forSource returns SourceHooks.Retired.
func (t *retiredTables) forSource() (tables []binlog.RetiredTable) {
	for _, table := range t.list() {
		if name, err := router.ParseTableName(table); err == nil {
			tables = append(tables, binlog.RetiredTable{Name: binlog.TableName(name), Passed: func() { t.reportInsert(table) }})
		}
	}
	return tables
}

// reportInsert records a possible loss for a table, and removes the table from the list. Later INSERTs are not
// reported, so a dismissal lasts. Only the source calls reportInsert.
func (t *retiredTables) reportInsert(table string) {
	idle := t.list()
	at := slices.Index(idle, table)
	if at < 0 {
		return
	}
	t.recordLoss(unwatchedLoss(t.since, table)) // first, so that every checkpoint has the table or its loss
	t.tables.Store(new(slices.Concat(idle[:at], idle[at+1:])))
}
