package status

import (
	"context"
	"log/slog"
	"slices"
	"sort"
	"sync"
	"time"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/support/quote"
	"outbox-relay/router"
)

const (
	journalInterval = time.Second
	// resolvedAfter is how long a problem must be absent to count as resolved. After a reload or a reconnect, the relay
	// needs a moment to reach the row that it could not publish.
	resolvedAfter = 2 * time.Second

	// seeStatus stands in the log for a problem's steps, which are too long for one line.
	seeStatus = "run outbox-relay status for the steps"
)

// Journal logs when each problem of one relay opens and when it is resolved. Safe for concurrent use.
//
// It compares the relay's list of problems with the previous one. A problem that has left the list is not necessarily
// resolved: it may have a new id, be listed under another problem, await its next measurement, or have passed to the
// other instance of a pair. Logging any of those as resolved would tell an operator that rows are safe when they are
// not.
type Journal struct {
	status func() Status
	log    *slog.Logger

	mu   sync.Mutex
	open []*incident
}

// incident is a problem that has been logged as opened, and not yet as resolved.
type incident struct {
	problem.Problem // as it was last listed

	opened      time.Time
	changed     time.Time // when it was first listed under its present id
	lastListed  time.Time
	absentSince time.Time // zero unless the problem seems to be resolved
	ofActive    bool      // it was last listed by the active instance
	repairing   bool      // fix is working on it
	dismissed   bool      // an operator has dismissed it under its present id
	ended       bool      // it is no longer open, and the next update removes it
}

// Repair is the result of the work of fix on one problem.
type Repair struct {
	Resolved  bool  `json:"resolved"`
	Published int64 `json:"published"`
	Discarded int64 `json:"discarded"`
	// Uncounted is set if fix has discarded rows without knowing how many.
	Uncounted bool `json:"uncounted"`
}

// NewJournal returns a journal of the relay with that status.
func NewJournal(status func() Status, log *slog.Logger) *Journal {
	return &Journal{status: status, log: log}
}

// Run follows the relay's status until ctx ends.
func (j *Journal) Run(ctx context.Context) {
	for rest := time.Duration(0); backoff.Sleep(ctx, journalInterval+rest) == nil; {
		j.mu.Lock()
		rest = Rest(j.update())
		j.mu.Unlock()
	}
}

// BeginRepair notes that fix has started to work on the problem with that id. The caller must call end, with nil if
// fix was interrupted.
//
// To publish corrected rows, fix first has the relay list them as skipped or as a possible loss. The journal logs such
// a problem only if the repair leaves it behind.
func (j *Journal) BeginRepair(id string) (end func(*Repair)) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.update()

	in := j.find(func(in *incident) bool { return in.ID == id })
	if in == nil { // fix also looks for leftover rows that the relay does not list
		in = &incident{ID: id, Code: problem.RowsPending, opened: time.Now()}
	}
	in.repairing = true
	j.log.Info("repair started", in.attrs()...)

	return func(result *Repair) {
		j.mu.Lock()
		defer j.mu.Unlock()
		in.repairing = false

		switch {
		case result == nil:
			j.log.Warn("repair interrupted", "problem", in.ID, "code", string(in.Code), "next", seeStatus)
		case result.Resolved:
			j.resolve(in, result.attrs()...)
		default:
			j.log.Warn("repair ended without resolving the problem",
				slices.Concat([]any{"problem", in.ID, "code", string(in.Code)}, result.attrs(), []any{"next", seeStatus})...)
		}
	}
}

// Dismissed notes that the problem with that id has been dismissed, so that its end does not look like a repair.
func (j *Journal) Dismissed(id string) {
	j.mu.Lock()
	defer j.mu.Unlock()

	// fix also dismisses problems, but only after it has dealt with their rows. And to dismiss dead letters or leftover
	// rows only makes the relay count them again.
	in := j.find(func(in *incident) bool { return in.ID == id })
	if in != nil && !j.duringRepair() && in.Code != problem.DeadLetters && in.Code != problem.RowsPending {
		in.dismissed = true
	}
}

func (j *Journal) duringRepair() bool {
	return j.find(func(in *incident) bool { return in.repairing }) != nil
}

// listing is one status, indexed so that an update takes no longer than reading the problems, of which there can be
// thousands.
type listing struct {
	Status

	ids      map[string]bool
	included map[problem.Code]bool // the codes that are listed as effects of other problems
	// stopped is set if the relay has stopped, and so does not run all of its checks. If only topics are stalled, the
	// relay is publishing the others.
	stopped bool
}

func newListing(st Status) *listing {
	l := &listing{Status: st, ids: make(map[string]bool, len(st.Problems)), included: map[problem.Code]bool{}}
	for _, p := range st.Problems {
		l.ids[p.ID] = true
		l.stopped = l.stopped || p.Code != problem.TopicStalled && slices.Contains(problem.Stops, p.Code)
		for _, code := range p.Includes {
			l.included[code] = true
		}
	}
	return l
}

// split returns the incidents whose problems are listed, and the others.
func (l *listing) split(open []*incident) (listed, unlisted []*incident) {
	for _, in := range open {
		if l.ids[in.ID] {
			listed = append(listed, in)
		} else {
			unlisted = append(unlisted, in)
		}
	}
	return listed, unlisted
}

// update logs what has changed since the previous call, and returns the status that it has read. mu is held.
func (j *Journal) update() *Status {
	l := newListing(j.status())
	j.open = slices.DeleteFunc(j.open, func(in *incident) bool { return in.ended })

	listed, unlisted := l.split(j.open)
	byID := make(map[string]*incident, len(listed))
	for _, in := range listed {
		byID[in.ID] = in
	}
	for _, p := range l.Problems {
		in := byID[p.ID]
		for i := 0; in == nil && i < len(unlisted); i++ {
			if !l.ids[unlisted[i].ID] && unlisted[i].continuesAs(&p) {
				in = unlisted[i]
			}
		}
		if p.Code != problem.StdoutOnly { // the user has asked for that
			j.noteListed(in, p, l.Role == RoleActive)
		}
	}

	listed, unlisted = l.split(j.open)
	slices.SortStableFunc(listed, func(a, b *incident) int { return a.changed.Compare(b.changed) })
	for _, in := range unlisted {
		if !in.repairing {
			j.noteUnlisted(in, l, in.successorAmong(listed))
		}
	}
	return &l.Status
}

// noteListed logs p if it is new, or if it continues an incident under another id or code. in is the incident of p, or
// nil if there is none yet.
func (j *Journal) noteListed(in *incident, p problem.Problem, active bool) {
	aboutMissingRows := problem.TraitsOf(p.Code).Missing != 0 && !p.Blocks
	switch {
	case in != nil && in.repairing, in == nil && aboutMissingRows && j.duringRepair():
		return
	case in == nil:
		in = &incident{Problem: p, opened: time.Now(), changed: time.Now()}
		j.open = append(j.open, in)
		j.log.Warn("problem opened", append(in.attrs(), "what", p.What, "next", seeStatus)...)
	case in.ID != p.ID || in.Code != p.Code:
		previous := in.ID
		in.Problem, in.dismissed, in.changed = p, false, time.Now()
		j.logChange(previous, in)
	}
	in.Problem, in.ofActive, in.lastListed, in.absentSince = p, active, time.Now(), time.Time{}
}

func (j *Journal) logChange(previous string, in *incident) {
	j.log.Warn("problem changed", append(in.attrs(), "previous", previous, "what", in.What, "next", seeStatus)...)
}

// noteUnlisted ends an incident whose problem has left the list, once that proves something. successor may be nil.
func (j *Journal) noteUnlisted(in *incident, st *listing, successor *incident) {
	switch {
	case st.included[in.Code]:
		in.lastListed, in.absentSince = time.Now(), time.Time{}
	case successor != nil && !in.dismissed:
		in.ended = true
		j.logChange(in.ID, successor)
	case !in.wasMeasured(st):
		in.absentSince = time.Time{}
	case in.absentSince.IsZero():
		in.absentSince = time.Now()
	case time.Since(in.absentSince) < resolvedAfter:
	case in.ofActive && st.Role != RoleActive:
		in.ended = true
		j.log.Info("no longer following a problem, because another instance is active now",
			"problem", in.ID, "code", string(in.Code))
	case in.Code == problem.StandbyUnfit && st.Role == RoleActive: // only a standby runs those checks
		in.ended = true
		j.log.Info("no longer following a problem, because this instance is active now",
			"problem", in.ID, "code", string(in.Code))
	case in.dismissed:
		j.resolve(in, "dismissed", true)
	default:
		j.resolve(in)
	}
}

func (j *Journal) resolve(in *incident, counts ...any) {
	in.ended = true

	ended := time.Now()
	if !in.absentSince.IsZero() {
		ended = in.absentSince
	}
	attrs := append([]any{"problem", in.ID, "code", string(in.Code)}, counts...)
	j.log.Info("problem resolved", append(attrs, "listed_for", quote.Span(ended.Sub(in.opened)))...)
}

// find returns the first open incident that matches, or nil.
func (j *Journal) find(match func(*incident) bool) *incident {
	if i := slices.IndexFunc(j.open, func(in *incident) bool { return !in.ended && match(in) }); i >= 0 {
		return j.open[i]
	}
	return nil
}

// successorAmong returns the incident that has taken the place of in, or nil. listed must be sorted by changed.
//
// Several incidents can continue as one problem, such as two stalled topics of a table that has lost its rule. And the
// new problem can appear just before the old one leaves the list.
func (in *incident) successorAmong(listed []*incident) *incident {
	isRecent := func(i int) bool { return in.lastListed.Sub(listed[i].changed) < journalInterval/2 }
	for _, next := range listed[sort.Search(len(listed), isRecent):] {
		if in.continuesAs(&next.Problem) {
			return next
		}
	}
	return nil
}

// wasMeasured reports whether st would list the incident's problem if its cause remained.
func (in *incident) wasMeasured(st *listing) bool {
	runsChecks := !st.stopped && (st.Ready || in.Blocks && st.Cause == CauseTopic)
	// Only a save shows that the checkpoint store works again. A stall can hide the problem without ending it.
	if in.Code == problem.CheckpointFailing && !st.Ready && !st.Checkpoint.SavedAt.After(in.lastListed) {
		return false
	}
	// After a change of rules, the rows of a stall may yet turn out to be a possible loss.
	mayBeLoss := in.Blocks && slices.Contains(st.Checking, problem.PossibleLoss)
	return runsChecks && !mayBeLoss && !slices.Contains(st.Checking, in.Code)
}

// continuesAs reports whether p, which has appeared in place of the incident's problem, is the same incident. An id
// changes when a problem gains rows. Skipping a halt or a stall leaves a problem about the rows that were skipped. And
// the rows of dead letters that have expired are listed as skipped.
func (in *incident) continuesAs(p *problem.Problem) bool {
	wasSkippable := in.Blocks && problem.TraitsOf(in.Code).Fixable
	expired := in.Code == problem.DeadLetters && p.Code == problem.RowsSkipped
	// A problem without a table may concern any table, and the table of a possible loss may be a pattern. A stall
	// names only the table of its oldest row, although rows of other tables may be waiting too.
	anyTable := in.Rows.Table == "" || p.Rows.Table == "" || in.Code == problem.TopicStalled
	sameTable := anyTable || router.Watches([]string{p.Rows.Table}, in.Rows.Table)
	return p.Code == in.Code || expired || wasSkippable && sameTable && problem.TraitsOf(p.Code).Missing != 0
}

func (in *incident) attrs() []any {
	attrs := []any{"problem", in.ID, "code", string(in.Code)}
	if in.Topic != "" {
		attrs = append(attrs, "topic", in.Topic)
	}
	if in.Rows.Count > 0 && !in.Blocks { // a halt or a stall has only begun to count its rows
		attrs = append(attrs, "rows", in.Rows.Count)
	}
	return attrs
}

func (r *Repair) attrs() []any {
	if r.Uncounted {
		return []any{"published", r.Published, "discarded", "unknown"}
	}
	return []any{"published", r.Published, "discarded", r.Discarded}
}
