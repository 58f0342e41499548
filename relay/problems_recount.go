package relay

import (
	"context"
	"errors"
	"slices"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/wiring"
)

// Some problems are not stored, but come from a periodic count: pending dead letters, and leftover rows. Removing such
// a problem would not help, because the next count would report it again. Relay.Dismiss therefore uses this file to
// repeat the count at once, and succeeds only if the problem has disappeared.

// pendingRows counts the leftover rows of each table, and reports them as problems. caughtUp tells Problems whether the
// relay is up to date, because a relay that is behind is expected to have old pending rows.
type pendingRows interface {
	wiring.Recounter
	Problems(caughtUp bool) []problem.Problem
}

// unknownRows returns the audit's warning about rows that it could not check, so that Dismiss can remove that warning.
// It returns nil if no audit is running.
func (r *Relay) unknownRows() wiring.UnknownRows {
	s := r.currentSession()
	if s == nil || s.auditor == nil || r.opts.Wiring.UnknownRowsOf == nil {
		return nil
	}
	return r.opts.Wiring.UnknownRowsOf(s.auditor)
}

// recounterFor returns the component whose count produced the problem with that id. It returns nil if there is no such
// problem, or if the problem does not come from a count.
func (r *Relay) recounterFor(id string) (c wiring.Recounter) {
	for _, p := range r.Status().Problems {
		switch {
		case p.ID != id:
		case p.Code == problem.DeadLetters:
			c = r.opts.Wiring.DeadLetters
		case p.Code == problem.RowsPending:
			c = r.opts.PendingRows
		}
	}
	return c
}

// dismissAfterRecount repeats the count of c, and returns an error if the problem with that id is still listed.
func (r *Relay) dismissAfterRecount(ctx context.Context, c wiring.Recounter, id string) (string, error) {
	c.Recount(ctx)
	if slices.ContainsFunc(r.Status().Problems, func(p problem.Problem) bool { return p.ID == id }) {
		return "", errors.New("nothing was dismissed: its rows are still waiting; publish or discard them " +
			"with the steps that outbox-relay status shows")
	}
	return "dismissed " + quote.Terminal(id), nil
}
