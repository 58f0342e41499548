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

const (
	// keptChanges is how many changes are remembered, unless the audit needs more.
	keptChanges = 16
	// maxPeriods fits a PeriodSet.
	maxPeriods = 63
	keptSkips  = 32
	// transactionMillis is how long before its commit a row is taken to be written.
	transactionMillis = 1000
)

// Options describe the relay that keeps a history.
type Options struct {
	Rules Rules
	Polls bool
	// Snapshots reports whether all existing rows of a table or pattern are published when it gets its rules.
	Snapshots func(table string, firstStart bool) bool
	// Contents describes the tables that match some names. It leaves out those that it cannot read in a few seconds.
	Contents func(ctx context.Context, tables []string) map[string]Content
	// Audited returns the time through which a Checkpoint.Audit has checked the rows, or zero.
	Audited func(json.RawMessage) time.Time

	// Unread returns the renames of some tables and patterns that the binlog has after a position, as far as it can be
	// read. It blocks until the source responds. It may be nil, like the fields below.
	Unread func(ctx context.Context, start *gtid.Set, watched []string) Renames
	// FollowRenames calls Follow for the rules that have followed their tables, before a session claims c.
	FollowRenames func(ctx context.Context, c *checkpoint.Checkpoint) error
	// Awaited maps the old names that the rules still use to those that their tables are about to get.
	Awaited map[router.TableName]router.TableName
	// Passed is told the renames before each save. It must not block.
	Passed func(Renames, *checkpoint.Checkpoint)
}

// Continue returns the RuleHistory of a session that is about to claim c. Without Options it is empty.
func (o *Options) Continue(ctx context.Context, c *checkpoint.Checkpoint, now time.Time) string {
	if o == nil {
		return ""
	}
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
	if present := &h.Periods[len(h.Periods)-1]; !present.Rules.Equal(o.Rules) {
		if c.Last != nil {
			here.EarliestAt = c.Last.CommitTime().UnixMilli()
		}
		present.End = &here
		h.Periods = append(h.Periods, Period{Rules: o.Rules})
	}
	h.Renames.Vacated = o.vacatedPatterns(ctx, c, h.Renames)
	h.dropOldPeriods(o.Audited(c.Audit))
	if !o.Polls { // otherwise the table marks the row as failed
		h.addSkips(c, here.At)
	}
	return h.encode()
}

// Moved returns the RuleHistory of c after a planned move to another Kafka cluster.
func (o *Options) Moved(ctx context.Context, c *checkpoint.Checkpoint, now time.Time) string {
	h := Decode(c.RuleHistory)
	if h == nil {
		h = Decode(o.Continue(ctx, c, now))
	}
	h.Move = new(o.newStart(ctx, o.newBoundary(c, now), o.Rules.tables()))
	h.Move.Planned = true
	return h.encode()
}

func (o *Options) newBoundary(c *checkpoint.Checkpoint, now time.Time) Boundary {
	if o.Polls {
		return Boundary{At: now.UnixMilli()}
	}
	return Boundary{At: now.UnixMilli(), Position: c.GTIDSet, Begun: c.Begun}
}

func (o *Options) newStart(ctx context.Context, here Boundary, tables []string) Start {
	here.EarliestAt = here.At
	return Start{Boundary: here, Tables: tables, Polled: o.Polls, Contents: o.Contents(ctx, tables)}
}

// dropOldPeriods drops the oldest periods, and the starts that only they needed.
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
	var begun []string
	isFirst := func(table string) bool {
		name, _ := router.ParseTableName(table) // it is a rule's
		return !slices.Contains(begun, table) && len(h.LastRules(name)) > 0
	}
	var kept []Start
	for _, s := range h.Starts {
		if s.At > h.ForgottenUntil.At || len(kept) == 0 || slices.ContainsFunc(s.Tables, isFirst) {
			kept = append(kept, s)
			begun = append(begun, s.Tables...)
		}
	}
	h.Starts = kept
}

// addSkips remembers the skips that a checkpoint has only until it has passed their rows.
func (h *History) addSkips(c *checkpoint.Checkpoint, now int64) {
	for _, s := range c.Skips {
		same := func(old Skip) bool { return old.Position == s.Position }
		if !s.DeadLetter && !slices.ContainsFunc(h.Skips, same) {
			h.Skips = append(h.Skips, Skip{Position: s.Position, Table: s.Table, ID: s.ID, At: now})
		}
	}
	for _, s := range c.TopicSkips {
		waiting := gtid.Minus(s.Through, c.GTIDSet)
		same := func(old Skip) bool {
			return old.Topic == s.Topic && old.Transactions != nil && old.Transactions.ContainsSet(waiting)
		}
		if !s.DeadLetter && !slices.ContainsFunc(h.Skips, same) {
			h.Skips = append(h.Skips, Skip{Topic: s.Topic, Transactions: waiting, At: now})
		}
	}
	h.Skips = newest(h.Skips, keptSkips)
}

// Recorder keeps a history up to date during a session. A nil Recorder keeps none.
type Recorder struct {
	history *History
	encoded string
	polls   bool

	previousCluster    string       // of the previous checkpoint
	previousBoundary   Boundary     // likewise
	oldestCommitMicros atomic.Int64 // the earliest commit time that the session has published; 0 for none

	beforeSave     func(Renames, *checkpoint.Checkpoint) // may be nil
	awaitedRenames map[router.TableName]router.TableName

	mu             sync.Mutex
	renames        Renames
	renamesChanged bool // renames differs from history.Renames
}

// NewRecorder continues from a checkpoint that has the result of Continue.
func (o *Options) NewRecorder(c *checkpoint.Checkpoint) *Recorder {
	h := Decode(c.RuleHistory)
	if o == nil || h == nil {
		return nil
	}
	r := &Recorder{
		history: h, encoded: c.RuleHistory, polls: o.Polls, beforeSave: o.Passed, awaitedRenames: o.Awaited, renames: h.Renames,
	}
	r.rememberCheckpoint(c)
	return r
}

func (r *Recorder) rememberCheckpoint(c *checkpoint.Checkpoint) {
	r.previousCluster = c.KafkaCluster
	r.previousBoundary = Boundary{EarliestAt: c.Time.UnixMilli(), At: c.Time.UnixMilli()}
	if !r.polls {
		r.previousBoundary.Position = c.GTIDSet.Clone()
	}
}

// Published reports the commit time of a transaction, before a checkpoint passes it. Its calls must not overlap each
// other, but may overlap State.
func (r *Recorder) Published(commitMicros int64) {
	if r == nil || commitMicros <= 0 {
		return
	}
	if oldest := r.oldestCommitMicros.Load(); oldest == 0 || commitMicros < oldest {
		r.oldestCommitMicros.Store(commitMicros)
	}
}

// Note is Renames.Note. Safe for concurrent use.
func (r *Recorder) Note(s binlog.SchemaChange, watched []string, resume *gtid.Set) {
	if r == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.renamesChanged = r.renames.Note(s, watched, resume) || r.renamesChanged
	r.renamesChanged = r.renames.NoteReplacements(s, r.awaitedRenames, resume) || r.renamesChanged
}

// Foresee adds the renames of columns that are still unread. Safe for concurrent use.
func (r *Recorder) Foresee(columns []ColumnRename) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, c := range columns {
		r.renamesChanged = r.renames.addColumn(c) || r.renamesChanged
	}
}

// Renames returns the renames so far. Safe for concurrent use.
func (r *Recorder) Renames() Renames {
	if r == nil {
		return Renames{}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.renames
}

// storeRenames updates the history's renames for a checkpoint at a position.
func (r *Recorder) storeRenames(position *gtid.Set) (changed bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	changed = !r.polls && r.renames.finishCatchUps(position) || r.renamesChanged
	r.history.Renames, r.renamesChanged = r.renames, false
	return changed
}

// State returns the RuleHistory for the next checkpoint.
func (r *Recorder) State(c *checkpoint.Checkpoint) string {
	if r == nil {
		return ""
	}
	changed := r.previousCluster != "" && c.KafkaCluster != r.previousCluster
	if changed {
		r.history.Move = &Start{Boundary: r.previousBoundary, Polled: r.polls}
	}
	r.rememberCheckpoint(c)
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

// rewind moves the boundaries that are ahead of a position back to it, since the present rules apply from there.
func (h *History) rewind(position *gtid.Set) (changed bool) {
	for _, b := range h.allBoundaries() {
		if b.Position == nil || position.ContainsSet(b.Position) {
			continue
		}
		changed = true
		b.Begun = nil
		b.Position = gtid.Minus(b.Position, gtid.Minus(b.Position, position))
		if b.Position.IsEmpty() {
			b.Position = nil
		}
	}
	return changed
}

// backdateStarts moves the times of the starts before a commit that was published. A position can be far older than the
// run that starts from it. A planned move has checked the rows up to its own time.
func (h *History) backdateStarts(commit int64) (changed bool) {
	for _, s := range h.allStarts() {
		if commit > 0 && commit < s.At && !s.Planned {
			s.EarliestAt, s.At = commit-transactionMillis, commit
			changed = true
		}
	}
	return changed
}
