package relay

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/internal/mysql/ddl"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/problem/stored"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/router"
)

// These are the arguments of rulehistory.Renames.CatchUps.
const unfinishedCatchUps, allCatchUps = false, true

// noteRenames implements SourceHooks.SchemaChanged.
func (s *session) noteRenames(change binlog.SchemaChange) {
	s.reportRenamedStrays(change)
	s.saver.rules.Note(change, s.opts.Tables, s.tracker.Position().Set)
	for _, table := range s.straysForSource() {
		change.Retire(table)
	}
	if m, marks := s.follower.(*marking); marks {
		m.SchemaChanged(change)
	}
}

// sessionRenames implements afterpublish.Renames.
type sessionRenames struct{ session *session }

func (r sessionRenames) RenamedTo(table binlog.TableName) (now binlog.TableName, awaited bool) {
	if h := r.session.opts.RuleHistory; h != nil {
		if to, awaited := h.Awaited[router.TableName(table)]; awaited {
			return binlog.TableName(to), true
		}
	}
	return r.session.saver.rules.Renames().RenamedTo(table), false
}

// transitTime allows for a heartbeat that was on its way when a statement was logged.
const transitTime = time.Second

func (r sessionRenames) KnownThrough(at time.Time) bool {
	p := r.session.progress
	if r.session.opts.UntilCaughtUp && p.caughtUp.Load() {
		return true
	}

	readThrough := time.UnixMicro(p.caughtUpAt.Load() - max(p.lastAge.Load(), 0))
	return readThrough.Sub(at) > transitTime+r.session.currentInput().Status().ReplicaDelay
}

func (r sessionRenames) Bind(rules *router.Router, t *event.Table) (*router.Binding, error) {
	return r.session.saver.rules.Renames().Bind(rules, t)
}

// straysForSource returns the part of SourceHooks.Retired that notices the first rows of strays. A "stray" is a table
// that a rename has taken away from its rule, and that may still get rows.
func (s *session) straysForSource() (tables []binlog.RetiredTable) {
	rules := s.saver.rules
	for _, t := range rules.Renames().Strays(s.opts.Tables) {
		if _, awaited := s.opts.RuleHistory.Awaited[t.From]; !awaited && !t.Written {
			tables = append(tables, binlog.RetiredTable{Name: binlog.TableName(t.To), Passed: func() { rules.NoteInsert(t.To) }})
		}
	}
	for _, pattern := range rules.Renames().Vacated {
		tables = append(tables, binlog.RetiredTable{Name: binlog.TableName(pattern), Inserted: s.noteVacatedInsert})
	}
	return tables
}

func (s *session) noteVacatedInsert(table binlog.TableName) {
	p := s.tracker.Position()
	micros := cmp.Or(p.LastCommitMicros, max(s.saver.retired.since.UnixMicro(), 0))
	s.saver.rules.NoteLeftBehind(router.TableName(table), p.Set, micros)
}

// reportRenamedStrays records a possible loss for each listed table that a statement renames. A catch-up cannot follow
// it to a third name, but a repair finds its rows there.
func (s *session) reportRenamedStrays(change binlog.SchemaChange) {
	for _, t := range s.straysWithRows() {
		for _, e := range change.Effects {
			if e.Kind != ddl.Rename || !t.To.Covers(router.TableName(e.From), change.FoldCase) {
				continue
			}
			now := router.TableName(e.Table).String()
			s.recordLoss(loss.Loss{
				Reason: loss.UnwatchedTable, From: time.UnixMicro(t.Micros), Tables: []string{now},
				Detail: fmt.Sprintf("%s received rows while it had no rule, and was then renamed to %s", t.To, now),
			})
		}
	}
}

// polledStrays implements pendingrows.Strays.
type polledStrays struct{ session *session }

func (p polledStrays) Renamed(from, to binlog.TableName, foldCase bool) {
	p.session.saver.rules.NotePolledRename(router.TableName(from), router.TableName(to),
		p.session.opts.Tables, foldCase, time.Now())
}

func (p polledStrays) Among(tables []binlog.TableName, foldCase bool) (strays []binlog.TableName) {
	rules := p.session.saver.rules
	rules.KeepPolled(func(t router.TableName) bool { return slices.Contains(tables, binlog.TableName(t)) })
	renames := rules.Renames()
	wanted := map[router.TableName]bool{}
	for _, t := range renames.Strays(p.session.opts.Tables) {
		wanted[t.To] = t.Polled && !t.Dismissed
	}

	for _, table := range tables {
		name := router.TableName(table)
		search, recorded := wanted[name]
		if !recorded {
			search = renames.IsVacated(name, p.session.opts.Tables, foldCase)
		}
		if search {
			strays = append(strays, table)
		}
	}
	return strays
}

func (p polledStrays) Pending(table binlog.TableName, pending bool) {
	p.session.saver.rules.NotePending(router.TableName(table), pending, time.Now())
}

// describeStrays adds one problem for all strays that have rows.
func (s *session) describeStrays(found *problemCollector) {
	if strays := s.straysWithRows(); len(strays) > 0 {
		found.add(stored.OfUnwatchedRenames(strays, s.opts.Tables))
	}
}

// straysWithRows returns the renamed tables that the next checkpoint lists.
func (s *session) straysWithRows() rulehistory.UnwatchedRenames {
	return s.saver.rules.Renames().Strays(s.opts.Tables).WithRows()
}
