package relay

import (
	"slices"
	"sync"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/table/gaps"
	"outbox-relay/router"
)

// A table is "retired" when its rule is removed from the configuration. If the application still writes to that table,
// its rows would go unpublished without any error. This file watches for such rows, and records a possible loss. A
// table that loses its rule through a RENAME TABLE is a stray instead; see renames.go.

// retiredTables keeps Checkpoint.Retired during a session: the tables that have lost their rules, and have had no
// INSERT since. It is safe for concurrent use.
type retiredTables struct {
	since time.Time // the commit time of the position at which the session began; zero if unknown
	// accounted has the transactions that an earlier session read during a stall, or is nil. An INSERT in them may have
	// been published, so a gap covers those rows instead.
	accounted  *gtid.Set
	opts       *Options
	recordLoss func(loss.Loss)

	mu     sync.Mutex // guards tables
	tables []string   // replaced, but never modified
}

// newRetiredTables returns the retired tables of c. stall is the stall of the stored checkpoint, or nil.
func newRetiredTables(
	c *checkpoint.Checkpoint, stall *checkpoint.Stalled, opts *Options, lost func(loss.Loss),
) *retiredTables {
	t := &retiredTables{since: c.Last.CommitTime(), opts: opts, recordLoss: lost, tables: c.Retired}
	if stall != nil {
		t.accounted = stall.Through
	}
	return t
}

// list returns the tables that have had no row.
func (t *retiredTables) list() []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.tables
}

// forSource returns binlog.Hooks.Retired.
func (t *retiredTables) forSource() (tables []binlog.RetiredTable) {
	for _, retired := range t.list() {
		if name, err := router.ParseTableName(retired); err == nil {
			tables = append(tables, binlog.RetiredTable{
				Name: catalog.TableName(name), Except: t.accounted,
				Inserted: func(table catalog.TableName) { t.reportInsert(retired, table) },
			})
		}
	}
	return tables
}

// reportInsert records a possible loss for the retired table or pattern that matches table, unless another source
// publishes that table.
func (t *retiredTables) reportInsert(retired string, table catalog.TableName) {
	if slices.Contains(t.list(), retired) && !t.opts.isPublished(router.TableName(table).String()) {
		t.recordLoss(gaps.Unwatched(t.since, retired)) // first, so that every checkpoint has the table or its loss
		t.forget(retired)
	}
}

// forget removes a table whose possible loss has been recorded. Later INSERTs are not reported, so a dismissal lasts.
func (t *retiredTables) forget(retired string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.tables = slices.DeleteFunc(slices.Clone(t.tables), func(name string) bool { return name == retired })
}
