package relay

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/mysql/ddl"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/problem/stored"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/router"
)

// noteRenames is SourceHooks.SchemaChanged.
func (s *session) noteRenames(change binlog.SchemaChange) {
	s.reportRenamedStrays(change)
	s.saver.rules.Note(change, s.o.Tables, s.tracker.Position().Set)
	for _, table := range s.straysForSource() {
		change.Retire(table)
	}
	if m, marks := s.follower.(*marking); marks {
		m.SchemaChanged(change)
	}
}

// sessionRenames implements afterpublish.Renames.
type sessionRenames struct{ s *session }

func (r sessionRenames) RenamedTo(table binlog.TableName) (now binlog.TableName, awaited bool) {
	if h := r.s.o.RuleHistory; h != nil {
		if to, awaited := h.Awaited[router.TableName(table)]; awaited {
			return binlog.TableName(to), true
		}
	}
	return r.s.saver.rules.Renames().RenamedTo(table), false
}

// transitTime allows for a heartbeat that was on its way when a statement was logged.
const transitTime = time.Second

func (r sessionRenames) KnownThrough(at time.Time) bool {
	p := r.s.progress
	if r.s.o.UntilCaughtUp && p.caughtUp.Load() {
		return true
	}
	read := time.UnixMicro(p.caughtUpAt.Load() - max(p.lastAge.Load(), 0))
	return read.Sub(at) > transitTime+r.s.currentInput().Status().ReplicaDelay
}

func (r sessionRenames) Bind(rules *router.Router, t *event.Table) (*router.Binding, error) {
	return r.s.saver.rules.Renames().Bind(rules, t)
}

// retireTables handles the tables of c that no rule watches. After a takeover their removal may not be meant, so the
// first row that is passed becomes a possible loss.
func (l *loader) retireTables(c *checkpoint.Checkpoint) {
	r := l.relay
	c.Retired = r.o.unwatched(c.Retired)
	switch removed := r.o.unwatched(c.Tables); {
	case len(removed) == 0:
	case r.history.followed.Load() && !c.Polling: // polled rows stay pending
		c.Retired = slices.Compact(slices.Sorted(slices.Values(slices.Concat(c.Retired, removed))))
		_, unread := c.Snapshot.Only(r.o.isPublished)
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
		Detail: "this instance took over without a rule for a table that the previous one watched, and skips " +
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

// This file lists the tables that a rename has taken away from their rules, and that still get rows.

// straysForSource returns the part of SourceHooks.Retired that notices their first rows.
func (s *session) straysForSource() (tables []binlog.RetiredTable) {
	rules := s.saver.rules
	for _, t := range rules.Renames().Strays(s.o.Tables) {
		if _, awaited := s.o.RuleHistory.Awaited[t.From]; !awaited && !t.Written {
			tables = append(tables, binlog.RetiredTable{Name: binlog.TableName(t.To), Passed: func() { rules.NoteInsert(t.To) }})
		}
	}
	for _, pattern := range rules.Renames().Vacated {
		tables = append(tables, binlog.RetiredTable{Name: binlog.TableName(pattern), Inserted: s.noteLeftBehind})
	}
	return tables
}

func (s *session) noteLeftBehind(table binlog.TableName) {
	p := s.tracker.Position()
	micros := cmp.Or(p.LastCommitMicros, max(s.saver.retired.since.UnixMicro(), 0))
	s.saver.rules.NoteLeftBehind(router.TableName(table), p.Set, micros)
}

// reportRenamedStrays records a possible loss for each listed table that a statement renames. A catch-up cannot follow
// it to a third name, but a repair finds its rows there.
func (s *session) reportRenamedStrays(change binlog.SchemaChange) {
	for _, t := range s.strays() {
		for _, e := range change.Effects {
			if e.Kind != ddl.Rename || !t.To.Covers(router.TableName(e.From), change.FoldCase) {
				continue
			}
			now := router.TableName(e.Table).String()
			s.lost(loss.Loss{
				Reason: loss.UnwatchedTable, From: time.UnixMicro(t.Micros), Tables: []string{now},
				Detail: fmt.Sprintf("%s received rows while it had no rule, and was then renamed to %s", t.To, now),
			})
		}
	}
}

// polledStrays implements pendingrows.Strays.
type polledStrays struct{ s *session }

func (p polledStrays) Renamed(from, to binlog.TableName, foldCase bool) {
	p.s.saver.rules.NotePolledRename(router.TableName(from), router.TableName(to), p.s.o.Tables, foldCase, time.Now())
}

func (p polledStrays) Among(tables []binlog.TableName, foldCase bool) (strays []binlog.TableName) {
	rules := p.s.saver.rules
	rules.KeepPolled(func(t router.TableName) bool { return slices.Contains(tables, binlog.TableName(t)) })
	renames := rules.Renames()
	dismissed := map[router.TableName]bool{}
	for _, t := range renames.Strays(p.s.o.Tables) {
		dismissed[t.To] = t.Dismissed || !t.Polled
	}
	for _, table := range tables {
		name := router.TableName(table)
		unwanted, known := dismissed[name]
		if known && !unwanted || !known && renames.IsVacated(name, p.s.o.Tables, foldCase) {
			strays = append(strays, table)
		}
	}
	return strays
}

func (p polledStrays) Pending(table binlog.TableName, pending bool) {
	p.s.saver.rules.NotePending(router.TableName(table), pending, time.Now())
}

// describeStrays adds one problem for all of them.
func (s *session) describeStrays(found *problemCollector) {
	if strays := s.strays(); len(strays) > 0 {
		found.add(stored.OfUnwatchedRenames(strays, s.o.Tables))
	}
}

// strays returns the renamed tables that the next checkpoint lists.
func (s *session) strays() rulehistory.UnwatchedRenames {
	return s.saver.rules.Renames().Strays(s.o.Tables).WithRows()
}
