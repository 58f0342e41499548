package rulehistory

import (
	"context"
	"encoding/json"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/router"
)

// This file writes the History that the checkpoint stores: the rule periods, the starts at which tables got their
// rules, the operator's skips and the renames. The package relay calls it at two points.
//
// When a session begins, Options.Continue compares the configured rules with the stored rules, and opens a new period
// if they differ. The session saves the result before it publishes anything, so no row is published under rules that
// the history does not have. While the session runs, a Recorder collects renames and commit times, and Recorder.State
// returns the updated history for each save of the checkpoint.
//
// verify does not expect Kafka to have the rows before a Start, or before the Move to another Kafka cluster. A start or
// a move that is recorded too late can therefore hide missing rows.

const (
	// keptChanges is the number of ended periods that are kept. More are kept while the audit still needs them.
	keptChanges = 16
	// maxPeriods limits the number of periods, so that each has a bit in a PeriodSet. The package verify uses bit 63.
	maxPeriods = 63
	// keptSkips limits the number of skips in the history, and also the number of permits.
	keptSkips = 32
	// transactionMillis is the assumed time between the writing of a row and the commit of its transaction.
	transactionMillis = 1000
)

// Options has the configuration and the callbacks that a relay needs to keep a history.
type Options struct {
	Rules Rules // the configured rules
	Polls bool  // the relay runs in poll mode, so boundaries have only times, and the history gets no skips
	// Retentions has an entry for each table or pattern whose rows the relay deletes.
	Retentions []Retention
	// Snapshots reports whether a snapshot publishes all existing rows of a table or pattern when it gets its rules.
	// firstStart is set if the relay has no stored checkpoint yet.
	Snapshots func(table string, firstStart bool) bool
	// Contents describes the current rows of the tables that match some names or patterns. It leaves out the tables that
	// it cannot read within a few seconds.
	Contents func(ctx context.Context, tables []string) map[string]Content
	// Audited takes a Checkpoint.Audit, and returns the time up to which the audit has checked the rows, or zero.
	Audited func(json.RawMessage) time.Time

	// Unread reads the binlog ahead from start, as far as it can, and returns the renames that affect the watched tables
	// and patterns. It blocks until the source responds. This field and the following fields may be nil.
	Unread func(ctx context.Context, start *gtid.Set, watched []string) Renames
	// FollowRenames is called before a session first saves c. If rules have changed from the old names of renamed tables
	// to the new names, it updates c with the function FollowRenames or FollowPolledRename.
	FollowRenames func(ctx context.Context, c *checkpoint.Checkpoint) error
	// Awaited maps old table names to new names, for the rules that were changed before the relay has read the rename. The
	// session still runs these rules under the old names.
	Awaited map[router.TableName]router.TableName
	// Passed is called before each save, with the renames so far and the checkpoint that is about to be saved. The
	// callback can thus detect that the checkpoint is past an awaited rename. It must not block.
	Passed func(Renames, *checkpoint.Checkpoint)
}

// Continue returns the RuleHistory for the first save of a new session. c is the checkpoint from which the session
// continues, and c.Tables must still list the tables of the previous session. If o is nil, Continue returns "".
//
// Continue adds a start for the tables that are new, and a period if the rules have changed. It queries MySQL only
// through the callbacks in o, and never fails.
func (o *Options) Continue(ctx context.Context, c *checkpoint.Checkpoint, now time.Time) string {
	if o == nil {
		return ""
	}

	// Separate the tables that the previous session already published from the tables that are new. c.Time is the time of
	// the last save, so it is zero on the first start, when all tables are new.
	here := o.newBoundary(c, now)
	firstStart := c.Time.IsZero()
	var kept, added []string
	for _, table := range o.Rules.tables() {
		if !firstStart && (slices.Contains(c.Tables, table) || router.Watches(c.Tables, table)) {
			kept = append(kept, table)
		} else {
			added = append(added, table)
		}
	}

	// Decode returns nil if the history is absent or damaged, and otherwise a history with at least one period. If the
	// relay has run before but left no readable history, the rules for its earlier rows are unknown. RanWithoutHistory
	// then says that only the history begins at this start, and not the publishing.
	h := Decode(c.RuleHistory)
	if h == nil {
		h = &History{Periods: []Period{{Rules: o.Rules}}}
		if len(kept) > 0 {
			s := o.newStart(ctx, here, kept)
			s.RanWithoutHistory = true
			h.Starts = append(h.Starts, s)
		}
	}

	if len(added) > 0 {
		s := o.newStart(ctx, here, added)
		s.Snapshots = slices.DeleteFunc(slices.Clone(added), func(t string) bool { return !o.Snapshots(t, firstStart) })
		h.Starts = append(h.Starts, s)
	}

	// If the rules have changed, end the current period at the checkpoint. Rows up to the checkpoint's last commit were
	// published under the old rules. Rows that were written between that commit and now may belong to either period.
	if present := &h.Periods[len(h.Periods)-1]; !present.Rules.Equal(o.Rules) {
		if c.Last != nil {
			here.EarliestAt = c.Last.CommitTime().UnixMilli()
		}
		present.End = &here
		h.Periods = append(h.Periods, Period{Rules: o.Rules})
	}

	// Remember the patterns that lost their rule while their tables were being renamed; see vacated_patterns.go.
	h.Renames.Vacated = o.vacatedPatterns(ctx, c, h.Renames)
	h.Retentions = o.Retentions
	h.dropOldPeriods(o.Audited(c.Audit))
	if !o.Polls { // a poller marks a skipped row as failed, so the table itself records the skip
		h.addSkips(c, here.At)
	}
	return h.encode()
}

// Moved returns the RuleHistory of c with a planned move to another Kafka cluster, for "checkpoint move". The history
// keeps only one move, so this replaces any earlier one. o must not be nil.
func (o *Options) Moved(ctx context.Context, c *checkpoint.Checkpoint, now time.Time) string {
	h := Decode(c.RuleHistory)
	if h == nil {
		h = Decode(o.Continue(ctx, c, now))
	}

	h.Move = new(o.newStart(ctx, o.newBoundary(c, now), o.Rules.tables()))
	h.Move.Planned = true
	return h.encode()
}

// newBoundary returns a boundary at the position of c and at the given time. In poll mode there is no position.
func (o *Options) newBoundary(c *checkpoint.Checkpoint, now time.Time) Boundary {
	if o.Polls {
		return Boundary{At: now.UnixMilli()}
	}
	return Boundary{At: now.UnixMilli(), Position: c.GTIDSet, Begun: c.Begun}
}

// newStart returns a start for some tables, and queries MySQL for their current contents. It assumes that the relay has
// no backlog. If that turns out to be wrong, backdateStarts corrects the times.
func (o *Options) newStart(ctx context.Context, here Boundary, tables []string) Start {
	here.EarliestAt = here.At
	return Start{Boundary: here, Tables: tables, Polled: o.Polls, Contents: o.Contents(ctx, tables)}
}

// dropOldPeriods limits the size of the history. It drops the oldest periods, and the starts that only these periods
// needed. audited is the time up to which the audit has checked the rows, or zero. A period with unaudited rows is
// dropped only if there are more than maxPeriods.
func (h *History) dropOldPeriods(audited time.Time) {
	for len(h.Periods) > keptChanges+1 {
		end := h.Periods[0].End
		auditNeedsPeriod := !audited.IsZero() && end.At >= audited.UnixMilli()
		if auditNeedsPeriod && len(h.Periods) <= maxPeriods {
			break
		}
		h.ForgottenUntil, h.Periods = end, h.Periods[1:]
	}
	if h.ForgottenUntil == nil {
		return
	}

	// Keep the starts after the dropped periods, and the very first start. Also keep the first start of each table that
	// has rules in a remaining period (LastRules), because that start shows which rows the relay never had to publish.
	var keptTables []string // the tables of the starts that are kept so far
	isFirst := func(table string) bool {
		name, _ := router.ParseTableName(table) // the name comes from a rule, so it is valid
		return !slices.Contains(keptTables, table) && len(h.LastRules(name)) > 0
	}
	var kept []Start
	for _, s := range h.Starts {
		if s.At > h.ForgottenUntil.At || len(kept) == 0 || slices.ContainsFunc(s.Tables, isFirst) {
			kept = append(kept, s)
			keptTables = append(keptTables, s.Tables...)
		}
	}
	h.Starts = kept
}

// addSkips copies the skips of c into the history. The checkpoint removes a skip as soon as its position is past the
// skipped rows, but verify needs the skip later to explain why the rows are not in Kafka. Until then, each new session
// sees the skip again, so a skip that the history already covers is not copied twice. Skips that send their rows to the
// dead-letter topic discard nothing, and are not copied.
func (h *History) addSkips(c *checkpoint.Checkpoint, now int64) {
	for _, s := range c.Skips {
		same := func(old Skip) bool { return old.Position == s.Position }
		if !s.DeadLetter && !slices.ContainsFunc(h.Skips, same) {
			h.Skips = append(h.Skips, Skip{Position: s.Position, Table: s.Table, ID: s.ID, At: now})
		}
	}

	for _, s := range c.TopicSkips {
		waiting := gtid.Minus(s.Through, c.GTIDSet) // the transactions in which the topic's rows are discarded
		same := func(old Skip) bool {
			return old.Topic == s.Topic && old.Transactions != nil && old.Transactions.ContainsSet(waiting)
		}
		if !s.DeadLetter && !slices.ContainsFunc(h.Skips, same) {
			h.Skips = append(h.Skips, Skip{Topic: s.Topic, Transactions: waiting, At: now})
		}
	}

	h.Skips = newest(h.Skips, keptSkips)
}

// Recorder keeps the history up to date during one session. A relay that keeps no history has a nil Recorder, on which
// Published, Note, Renames, Changed and State may still be called.
type Recorder struct {
	// After NewRecorder, only State uses history and encoded, so they need no lock.
	history *History
	encoded string // the result of history.encode, cached between changes
	polls   bool

	previousCluster    string       // the Kafka cluster of the previous checkpoint
	previousBoundary   Boundary     // the position and time of the previous checkpoint
	oldestCommitMicros atomic.Int64 // the earliest commit time that the session has published, or 0

	beforeSave     func(Renames, *checkpoint.Checkpoint) // Options.Passed; may be nil
	awaitedRenames map[router.TableName]router.TableName // Options.Awaited

	mu             sync.Mutex // guards the fields below
	renames        Renames    // the current renames, which State copies into history
	renamesChanged bool       // renames differs from history.Renames
}

// NewRecorder returns the Recorder for a session. c.RuleHistory must be the result of Continue. NewRecorder returns nil
// if o is nil or c has no history.
func (o *Options) NewRecorder(c *checkpoint.Checkpoint) *Recorder {
	h := Decode(c.RuleHistory)
	if o == nil || h == nil {
		return nil
	}

	r := &Recorder{
		history: h, encoded: c.RuleHistory, polls: o.Polls, beforeSave: o.Passed, awaitedRenames: o.Awaited,
		renames: h.Renames,
	}
	r.rememberCheckpoint(c)
	return r
}

// rememberCheckpoint keeps the cluster, position and time of c. If the next checkpoint has another Kafka cluster, State
// records the move at this point.
func (r *Recorder) rememberCheckpoint(c *checkpoint.Checkpoint) {
	r.previousCluster = c.KafkaCluster
	r.previousBoundary = Boundary{EarliestAt: c.Time.UnixMilli(), At: c.Time.UnixMilli()}
	if !r.polls {
		r.previousBoundary.Position = c.GTIDSet.Clone()
	}
}

// Published records the commit time of a published transaction, for backdateStarts. It must be called before a
// checkpoint includes the transaction. Calls must not overlap each other, but may overlap a call of State.
func (r *Recorder) Published(commitMicros int64) {
	if r == nil || commitMicros <= 0 {
		return
	}

	if oldest := r.oldestCommitMicros.Load(); oldest == 0 || commitMicros < oldest {
		r.oldestCommitMicros.Store(commitMicros)
	}
}

// Note records the renames in a DDL statement, and any table that the statement creates under an awaited name. watched
// are the tables and patterns of the rules, and resume is a position before the statement. Safe for concurrent use.
func (r *Recorder) Note(s binlog.SchemaChange, watched []string, resume *gtid.Set) {
	if r == nil {
		return
	}

	r.mu.Lock()
	defer r.mu.Unlock()

	r.renamesChanged = r.renames.Note(s, watched, resume) || r.renamesChanged
	r.renamesChanged = r.renames.NoteReplacements(s, r.awaitedRenames, resume) || r.renamesChanged
}

// Foresee records renames of columns that Options.Unread has found ahead of the relay's position. A rule that already
// uses the new name of a column can then be applied to the rows before the rename. r must not be nil. Safe for
// concurrent use.
func (r *Recorder) Foresee(columns []ColumnRename) {
	r.mu.Lock()
	defer r.mu.Unlock()

	for _, c := range columns {
		r.renamesChanged = r.renames.addColumn(c) || r.renamesChanged
	}
}

// Renames returns the renames so far. The caller must not change the lists in the result. Safe for concurrent use.
func (r *Recorder) Renames() Renames {
	if r == nil {
		return Renames{}
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	return r.renames
}

// storeRenames copies the current renames into the history, for a checkpoint at the given position, and reports whether
// the history has changed. It first marks the catch-ups that this position completes. In a catch-up, the relay reads
// transactions again to publish the rows of a renamed table.
func (r *Recorder) storeRenames(position *gtid.Set) (changed bool) {
	r.mu.Lock()
	defer r.mu.Unlock()

	changed = !r.polls && r.renames.finishCatchUps(position) || r.renamesChanged
	r.history.Renames, r.renamesChanged = r.renames, false
	return changed
}

// State returns the RuleHistory for c, the checkpoint that is about to be saved. It records an unplanned move, corrects
// the boundaries, and adds the renames since the previous call. Calls must not overlap.
func (r *Recorder) State(c *checkpoint.Checkpoint) string {
	if r == nil {
		return ""
	}

	// A different cluster means that the relay was moved without "checkpoint move". The rows up to the previous checkpoint
	// are in the old cluster.
	changed := r.previousCluster != "" && c.KafkaCluster != r.previousCluster
	if changed {
		r.history.Move = &Start{Boundary: r.previousBoundary, Polled: r.polls}
	}
	r.rememberCheckpoint(c)

	// Both corrections need positions or commit times, which poll mode does not have.
	if !r.polls {
		changed = r.history.rewind(c.GTIDSet) || changed
		changed = r.history.backdateStarts(r.oldestCommitMicros.Load()/1000) || changed
	}

	changed = r.storeRenames(c.GTIDSet) || changed
	if r.beforeSave != nil {
		r.beforeSave(r.history.Renames, c)
	}

	if changed {
		r.encoded = r.history.encode()
	}
	return r.encoded
}

// rewind handles a checkpoint that was set back. The relay publishes everything after position again, under the current
// rules, so rewind moves every boundary that is ahead of position back to it. For example, if a period ended at 1-200
// and the checkpoint is set to 1-150, the period ends at 1-150.
func (h *History) rewind(position *gtid.Set) (changed bool) {
	for _, b := range h.allBoundaries() {
		if b.Position == nil || position.ContainsSet(b.Position) {
			continue
		}

		changed = true
		b.Begun = nil
		b.Position = gtid.Minus(b.Position, gtid.Minus(b.Position, position)) // the intersection of the two sets
		if b.Position.IsEmpty() {
			// The two positions have nothing in common, as after a change to another binlog. Only the times remain usable.
			b.Position = nil
		}
	}
	return changed
}

// backdateStarts moves the times of the starts back to a commit that the relay has published, given in milliseconds.
//
// A start first gets the time at which its session began, but the session's position can be much older. If a relay
// starts on Friday from Monday's position, the rows since Monday must count as after the start. allStarts includes the
// move, so an unplanned move is backdated too. A planned move keeps its time, because "checkpoint move" has checked the
// rows up to that time.
func (h *History) backdateStarts(commit int64) (changed bool) {
	for _, s := range h.allStarts() {
		// commit is 0 if the session has not published anything yet.
		if commit > 0 && commit < s.At && !s.Planned {
			s.EarliestAt, s.At = commit-transactionMillis, commit
			changed = true
		}
	}
	return changed
}
