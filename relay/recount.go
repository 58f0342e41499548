package relay

import (
	"context"
	"errors"
	"slices"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/support/quote"
)

// recounter is a part of Options whose problems come from a periodic count.
type recounter interface {
	// Recount blocks until the problems are up to date.
	Recount(ctx context.Context)
}

// pendingRows lists the tables whose rows stay pending although the relay has passed them.
type pendingRows interface {
	recounter
	Problems(caughtUp bool) []problem.Problem
}

// unknownRows is an Auditor whose warning about unknown rows can be ended.
type unknownRows interface {
	DismissUnknown(id string) bool
	LossDismissed(l loss.Loss)
}

func (r *Relay) unknownRows() unknownRows {
	if s := r.currentSession(); s != nil {
		rows, _ := s.auditor.(unknownRows)
		return rows
	}
	return nil
}

// counterOf returns what has counted the listed problem with that id, or nil.
func (r *Relay) counterOf(id string) (c recounter) {
	for _, p := range r.Status().Problems {
		switch {
		case p.ID != id:
		case p.Code == problem.DeadLetters:
			c, _ = r.o.DeadLetters.(recounter)
		case p.Code == problem.RowsPending:
			c = r.o.PendingRows
		}
	}
	return c
}

// dismissCounted is Dismiss for a problem that ends only with its cause.
func (r *Relay) dismissCounted(ctx context.Context, c recounter, id string) (string, error) {
	c.Recount(ctx)
	if slices.ContainsFunc(r.Status().Problems, func(p problem.Problem) bool { return p.ID == id }) {
		return "", errors.New("nothing was dismissed: its rows are still waiting; see outbox-relay status")
	}
	return "dismissed " + quote.Terminal(id), nil
}
