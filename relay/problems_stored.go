package relay

import (
	"cmp"
	"context"
	"errors"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/stored"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/support/quote"
)

// This file connects a session with the problems that its checkpoint stores. Package stored owns their lists.

// checkBehindKafka adds to c what Options.Review finds. first says that the store had no checkpoint.
func (l *loader) checkBehindKafka(ctx context.Context, c *checkpoint.Checkpoint, first bool) {
	r := l.relay
	if r.o.Review == nil {
		return
	}
	if found := r.o.Review(ctx, c, first); found != nil && stored.AddProblem(c, *found) {
		r.log.Warn("the checkpoint is behind Kafka; see outbox-relay status",
			"code", string(found.Code), "detail", found.What)
	}
}

// DescribeIncidents returns the problems of c.Incidents and c.Filled. Their commands lack the flags of a run. c may be
// nil.
func DescribeIncidents(c *checkpoint.Checkpoint) []problem.Problem { return stored.NonAlerting(c) }

// describeStoredProblems adds the problems that commands find in the checkpoint, apart from the possible losses. It must follow
// describeAudit, which never passes the checkpoint.
func (r *Relay) describeStoredProblems(st *Status, found *problemCollector) {
	c := r.history.last.Load()
	if c == nil {
		return
	}
	found.add(stored.SessionProblems(r.o.withoutCorrectedRows(c, st))...)
	for _, n := range c.Updated {
		u := DescribeUpdated(&n, r.o.advice)
		st.UpdatedRows = append(st.UpdatedRows, u)
		st.Warnings = append(st.Warnings, u.Warning())
	}
}

// hasStoredProblem reports whether id would dismiss a stored problem other than a possible loss.
func (r *Relay) hasStoredProblem(id string) bool {
	if s := r.currentSession(); s != nil && s.strays().HaveID(id) { // they are listed before they are stored
		return true
	}
	c := r.history.last.Load()
	return stored.Has(c, id) && !c.Losses.Has(id)
}

// dismissStoredProblem is Dismiss for such an id.
func (r *Relay) dismissStoredProblem(ctx context.Context, id string) (string, error) {
	for r.hasStoredProblem(id) {
		if s := r.currentSession(); s != nil {
			s.saver.problems.Dismiss(id)
			if renamedTables := s.strays(); renamedTables.HaveID(id) {
				s.saver.rules.Dismiss(renamedTables)
			}
		}
		r.saveSoon()
		if backoff.Sleep(ctx, 100*time.Millisecond) != nil {
			return "", r.dismissalNotStored()
		}
	}
	return "dismissed " + quote.Terminal(id), nil
}

func (r *Relay) dismissalNotStored() error {
	return errors.New("the dismissal is not stored yet, so a restart would forget it: " +
		cmp.Or(r.Status().Checkpoint.Error, "the save has not finished"))
}
