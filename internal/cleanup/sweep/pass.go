package sweep

import (
	"encoding/json"
	"slices"
	"time"

	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/readback/verify"
)

const (
	// roundRows bounds the memory of a round.
	roundRows = 1_000_000
	// failedGrace is how long after it has fallen due a failed row is still compared. It spans a restart.
	failedGrace = 2 * maxInterval
)

// pass is the rounds that compare a table from its first key to its last. Its slices are replaced, never changed.
//
// Only the whole topic shows that a record is absent. So a pass leaves out the rows that have stayed, unless it is
// their retry. Otherwise one of them would make each round read everything.
type pass struct {
	after json.RawMessage // the last key of a round that has reached its limit; nil between passes

	waiting []uint64 // verify.HashID of the rows that it leaves out, in order
	met     int      // how many of them it has come across
	stayed  []uint64 // the further rows that have stayed
	left    verify.Left
	inexact bool // left has rows that are in neither list

	retry   time.Duration
	retryAt time.Time // of the waiting rows
}

// nextRound returns the rows to compare, and the set to which reading adds the waiting ones.
func (t *table) nextRound(now time.Time) (_ verify.Round, met map[uint64]bool) {
	if p := &t.pass; p.after == nil && (now.After(t.retryAt) || now.After(p.retryAt)) {
		*p = pass{retry: p.retry}
	}

	met = map[uint64]bool{}
	skip := func(row *outboxread.Row) bool {
		id := verify.HashID(row.ID)
		if _, waits := slices.BinarySearch(t.pass.waiting, id); waits {
			met[id] = true
			return true
		}
		return t.awaitsCommand(row)
	}
	return verify.Round{Skip: skip, After: t.pass.after, Limit: roundRows, Hints: t.hints, Earlier: t.pass.left}, met
}

// awaitsCommand reports whether a row has failed, and its dead letter still waits or it has been due for long. The
// command that publishes it deletes it.
func (t *table) awaitsCommand(row *outboxread.Row) bool {
	if row.State != outboxread.Failed {
		return false
	}

	old := row.Micros != 0 && time.UnixMicro(row.Micros).Before(t.covered.Add(-t.lead-failedGrace))
	return old || t.isDeadLetter != nil && t.isDeadLetter(string(row.ID))
}

// result is what a round has found.
type result struct {
	verify.Outcome

	left    verify.Left
	lead    time.Duration
	met     int
	refused bool // some deletable rows were not deleted
}

// ended takes the result of a round. interval is the time between two passes.
func (t *table) ended(r result, interval time.Duration, now time.Time) {
	p := &t.pass
	p.after, p.left, t.hints = r.Next, r.left, r.Hints
	p.met += r.met
	p.inexact = p.inexact || r.refused || len(p.waiting)+len(p.stayed)+len(r.Stayed) >= verify.MaxStayed
	if !p.inexact {
		p.stayed = slices.Concat(p.stayed, r.Stayed)
	}
	if p.after != nil {
		return
	}

	t.compared(r.left, r.lead, interval, now)
	if p.met < len(p.waiting) { // some of the listed rows are gone
		t.retryAt = time.Time{}
	}
	*p = p.next(interval, now)
}

// next returns the pass after one that has ended.
func (p *pass) next(interval time.Duration, now time.Time) pass {
	waiting := slices.Concat(p.waiting, p.stayed)
	if p.inexact || len(waiting) == 0 {
		return pass{}
	}

	slices.Sort(waiting)
	next := pass{waiting: slices.Compact(waiting), left: p.left, retry: p.retry, retryAt: p.retryAt}
	if len(p.waiting) == 0 { // it has compared them all
		next.retry = min(retryGrowth*max(p.retry, interval), maxRest)
		next.retryAt = now.Add(next.retry)
	}
	return next
}
