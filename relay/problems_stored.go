package relay

import (
	"cmp"
	"context"
	"errors"
	"time"

	"outbox-relay/checkpoint"
	"outbox-relay/internal/status"
	"outbox-relay/internal/status/stored"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/internal/support/quote"
)

// Some problems describe a past event, such as skipped rows, updated rows or a restored server. The relay could not
// detect them again after a restart, so the checkpoint stores them until they are resolved or dismissed. Package stored
// maintains those lists. This file connects them to the relay: it adds a problem at the start of a session, shows the
// stored problems in the status, and dismisses them. Possible losses are stored too, but problems_loss.go handles them.

// checkBehindKafka adds a problem to c, the checkpoint from which a session is about to start, if Kafka already has
// records from after c. That happens if the checkpoint was lost or the server was restored. The Reviewer does the
// comparison. first is true if the store had no checkpoint.
func (l *loader) checkBehindKafka(ctx context.Context, c *checkpoint.Checkpoint, first bool) {
	r := l.relay
	if found := r.opts.Target.Reviewer.Review(ctx, c, first); found != nil && stored.AddProblem(c, *found) {
		r.log.Warn("the checkpoint is behind Kafka; see outbox-relay status",
			"code", string(found.Code), "detail", found.What)
	}
}

// describeStoredProblems adds the problems of the stored checkpoint, other than possible losses, to st and found.
//
// It must be called after describeAudit. The audit never advances past the stored checkpoint, so in this order the
// status includes the stored problems of all rows that it shows as audited.
func (r *Relay) describeStoredProblems(st *status.Status, found *problemCollector) {
	c := r.history.last.Load()
	if c == nil {
		return
	}

	found.checkpointInSnapshot = c.Snapshot.Reading()

	// withoutCorrectedRows hides the updated rows that a halt, a stall, a skip or a dead letter already reports.
	found.add(stored.SessionProblems(r.opts.withoutCorrectedRows(c, st))...)
	for _, n := range c.Updated {
		st.UpdatedRows = append(st.UpdatedRows, status.DescribeUpdated(&n, r.opts.withFlags))
	}
}

// hasStoredProblem reports whether id refers to a stored problem other than a possible loss.
func (r *Relay) hasStoredProblem(id string) bool {
	// The status lists the strays, which are tables that a rename has left without a rule, even before a checkpoint
	// stores them.
	if s := r.currentSession(); s != nil && s.straysWithRows().HaveID(id) {
		return true
	}

	c := r.history.last.Load()
	// stored.Has finds possible losses too, so they are excluded here.
	return stored.Has(c, id) && !c.Losses.Has(id)
}

// dismissStoredProblem removes the problem with that id. It blocks until a checkpoint without the problem has been
// saved, or until ctx ends.
func (r *Relay) dismissStoredProblem(ctx context.Context, id string) (string, error) {
	// The dismissal is repeated in each round, because a new session may have loaded the problem again.
	for r.hasStoredProblem(id) {
		if s := r.currentSession(); s != nil {
			// The saver builds the next checkpoint. The problem is either in its list of problems or, for renamed tables, in its
			// rule history.
			s.saver.problems.Dismiss(id)
			if renamedTables := s.straysWithRows(); renamedTables.HaveID(id) {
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

// dismissalNotStored returns the error for a dismissal that was not saved in time.
func (r *Relay) dismissalNotStored() error {
	return errors.New("the dismissal is not stored yet, so a restart would forget it: " +
		cmp.Or(r.Status().Checkpoint.Error, "the save has not finished"))
}
