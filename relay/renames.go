package relay

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/ddl"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/status/stored"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/router"
)

// A RENAME TABLE can take an outbox table away from its rule while the application still inserts into the table. Those
// rows would go unpublished without any error. A table that has lost its rule in this way is a "stray". For example,
// the tables outbox_* are being renamed to events_* one by one:
//   - While the rule still names outbox_*, each table that is already renamed is a stray.
//   - If the rule is changed to events_* too early, the pattern outbox_* is "vacated", and its remaining tables are
//     strays.
//
// The session's rulehistory.Recorder (saver.rules) keeps the renames and the strays. This file connects it to:
//   - the binlog reader, which reports DDL to noteRenames, and INSERTs to the callbacks from straysForSource;
//   - the poller, which sees no binlog and searches the strays for pending rows instead (polledStrays);
//   - the marker, which must find published rows under their table's new name (sessionRenames);
//   - the status, which lists the strays that have rows as a problem (describeStrays).

// These are the arguments of rulehistory.Renames.CatchUps.
const unfinishedCatchUps, allCatchUps = false, true

// noteRenames implements binlog.Hooks.SchemaChanged. It records the renames in a DDL statement.
func (s *session) noteRenames(change binlog.SchemaChange) {
	s.reportRenamedStrays(change) // first, because Note forgets a stray that is renamed again
	s.saver.rules.Note(change, s.opts.Tables, s.tracker.Position().Set)

	// The statement may have made new strays. Retire asks the reader to report their INSERTs.
	for _, table := range s.straysForSource() {
		change.Retire(table)
	}
	if s.marking != nil {
		s.marking.SchemaChanged(change)
	}
}

// sessionRenames implements afterpublish.Renames, through which the marker learns of renames.
type sessionRenames struct{ session *session }

// RenamedTo returns the table's new name. awaited means that the rules already use that name, but the relay has not
// read the RENAME TABLE yet.
func (r sessionRenames) RenamedTo(table catalog.TableName) (now catalog.TableName, awaited bool) {
	if h := r.session.opts.Target.RuleHistory; h != nil {
		if to, awaited := h.Awaited[router.TableName(table)]; awaited {
			return catalog.TableName(to), true
		}
	}
	return r.session.saver.rules.Renames().RenamedTo(table), false
}

// transitTime allows for a heartbeat that was on its way when a statement was logged.
const transitTime = time.Second

// KnownThrough reports whether the relay has read every rename up to the time at, or will read no further.
func (r sessionRenames) KnownThrough(at time.Time) bool {
	p := r.session.progress
	if r.session.opts.UntilCaughtUp && p.caughtUp.Load() {
		return true
	}

	// When the relay last reached the end of the binlog, it had read everything up to readThrough: the commit time of
	// the last transaction, or the arrival of a heartbeat. A replica's binlog is older than that by its delay.
	readThrough := time.UnixMicro(p.caughtUpAt.Load() - max(p.lastAge.Load(), 0))
	return readThrough.Sub(at) > transitTime+r.session.currentInput().Status().ReplicaDelay
}

func (r sessionRenames) Bind(rules *router.Router, t *event.Table) (*router.Binding, error) {
	return r.session.saver.rules.Renames().Bind(rules, t)
}

// straysForSource returns the strays and the vacated patterns whose INSERTs the binlog reader must report. The reader
// calls any table that it watches only for this purpose "retired" (binlog.Hooks.Retired).
func (s *session) straysForSource() (tables []binlog.RetiredTable) {
	rules := s.saver.rules
	for _, t := range rules.Renames().Strays(s.opts.Tables) {
		// An awaited table has a rule for its new name already. Written means that an INSERT was reported before.
		if _, awaited := s.opts.Target.RuleHistory.Awaited[t.From]; !awaited && !t.Written {
			tables = append(tables, binlog.RetiredTable{
				Name: catalog.TableName(t.To), Passed: func() { rules.NoteInsert(t.To) },
			})
		}
	}
	for _, pattern := range rules.Renames().Vacated {
		tables = append(tables, binlog.RetiredTable{Name: catalog.TableName(pattern), Inserted: s.noteVacatedInsert})
	}
	return tables
}

// noteVacatedInsert records a table of a vacated pattern as a stray, because the table has received a row. Its
// unpublished rows begin after the tracker's position.
func (s *session) noteVacatedInsert(table catalog.TableName) {
	p := s.tracker.Position()
	// Until the session has finished a transaction, the tracker has no commit time. The position is then still that of
	// the loaded checkpoint, whose commit time is retired.since. If that is unknown too, max turns the zero time into
	// 0.
	micros := cmp.Or(p.LastCommitMicros, max(s.saver.retired.since.UnixMicro(), 0))
	s.saver.rules.NoteLeftBehind(router.TableName(table), p.Set, micros)
}

// reportRenamedStrays records a possible loss for each stray with rows that the statement renames again. When a stray
// gets a rule, the relay normally reads the binlog again for its rows, but that catch-up cannot follow the table to a
// third name. A repair of the loss finds the rows in the table.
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

// polledStrays implements poll.Strays, through which the poller reports renames and pending rows.
type polledStrays struct{ session *session }

func (p polledStrays) Renamed(from, to catalog.TableName, foldCase bool) {
	p.session.saver.rules.NotePolledRename(router.TableName(from), router.TableName(to),
		p.session.opts.Tables, foldCase, time.Now())
}

// Among takes all tables that exist, and returns the strays that the poller must search for pending rows. It also
// forgets the strays that are gone.
func (p polledStrays) Among(tables []catalog.TableName, foldCase bool) (strays []catalog.TableName) {
	rules := p.session.saver.rules
	rules.KeepPolled(func(t router.TableName) bool { return slices.Contains(tables, catalog.TableName(t)) })

	// A recorded stray is searched if polling found it, unless the operator has dismissed its problem. A table of a
	// vacated pattern is not recorded until it has pending rows, so it is recognized by its name.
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

func (p polledStrays) Pending(table catalog.TableName, pending bool) {
	p.session.saver.rules.NotePending(router.TableName(table), pending, time.Now())
}

// describeStrays adds one problem for all strays that have rows.
func (s *session) describeStrays(found *problemCollector) {
	if strays := s.straysWithRows(); len(strays) > 0 {
		found.add(stored.OfUnwatchedRenames(strays, s.opts.Tables))
	}
}

// straysWithRows returns the strays that have received rows, and whose problem the operator has not dismissed.
func (s *session) straysWithRows() rulehistory.UnwatchedRenames {
	return s.saver.rules.Renames().Strays(s.opts.Tables).WithRows()
}
