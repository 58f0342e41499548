package relay

import (
	"context"
	"errors"
	"slices"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/wiring"
)

// pendingRows lists the tables whose rows stay pending although the relay has passed them.
type pendingRows interface {
	wiring.Recounter
	Problems(caughtUp bool) []problem.Problem
}

func (r *Relay) unknownRows() wiring.UnknownRows {
	s := r.currentSession()
	if s == nil || s.auditor == nil || r.o.Wiring.UnknownRowsOf == nil {
		return nil
	}
	return r.o.Wiring.UnknownRowsOf(s.auditor)
}

// recounterFor returns what has counted the listed problem with that id, or nil.
func (r *Relay) recounterFor(id string) (c wiring.Recounter) {
	for _, p := range r.Status().Problems {
		switch {
		case p.ID != id:
		case p.Code == problem.DeadLetters:
			c = r.o.Wiring.DeadLetters
		case p.Code == problem.RowsPending:
			c = r.o.PendingRows
		}
	}
	return c
}

// dismissAfterRecount is Dismiss for a problem that ends only with its cause.
func (r *Relay) dismissAfterRecount(ctx context.Context, c wiring.Recounter, id string) (string, error) {
	c.Recount(ctx)
	if slices.ContainsFunc(r.Status().Problems, func(p problem.Problem) bool { return p.ID == id }) {
		return "", errors.New("nothing was dismissed: its rows are still waiting; see outbox-relay status")
	}
	return "dismissed " + quote.Terminal(id), nil
}
