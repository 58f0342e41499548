package relay

import (
	"context"
	"errors"
	"slices"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/status"
	"outbox-relay/internal/support/quote"
)

// Watcher is a background check, such as the count of leftover rows. It runs during each session, and adds its problems
// to the status. A watcher can embed BaseWatcher for the methods that it does not need.
type Watcher interface {
	// Prepare is called before each session, and delays that session. A check that belongs here is short, and has to
	// have a result before the status may say that all is well.
	Prepare(ctx context.Context)
	// Run blocks until ctx ends or nothing is left to do. The next session calls it again.
	Run(ctx context.Context)
	// Report returns what the watcher knows. It is called for every status, also on a standby. st is complete except for
	// its problems. Report must not block or change st, and must be safe for concurrent use.
	Report(st *status.Status) Findings
	// Recount blocks until Report is up to date. It is called during Run, when the operator dismisses a problem that has
	// the watcher's code.
	Recount(ctx context.Context)
}

// Findings are the result of Watcher.Report. The zero value says nothing.
type Findings struct {
	Problems []problem.Problem // the relay adds its flags to their commands
	// Measurement says whether Problems is complete for Code. Until then, the status lists Code as still being checked.
	// A watcher must read its measurement before its problems, or an incomplete list could appear as complete.
	Code        problem.Code
	Measurement problem.Measurement
}

// BaseWatcher implements all of Watcher except Run, by doing nothing.
type BaseWatcher struct{}

// Prepare implements Watcher.
func (BaseWatcher) Prepare(context.Context) {}

// Report implements Watcher.
func (BaseWatcher) Report(*status.Status) Findings { return Findings{} }

// Recount implements Watcher.
func (BaseWatcher) Recount(context.Context) {}

// allWatchers returns the watchers in the order in which their problems are collected.
func (o *Options) allWatchers() []Watcher {
	return append([]Watcher{o.Target.DeadLetters}, o.Watchers...)
}

// addFindings adds the problems of the watchers, and the states of their checks.
func (c *problemCollector) addFindings(st *status.Status) {
	for _, w := range c.opts.allWatchers() {
		found := w.Report(st)
		if found.Code != "" {
			c.measurements.note(found.Measurement, found.Code)
		}
		c.add(found.Problems...)
	}
}

// watcherOf returns the watcher whose count produced the problem with that id. It returns nil if there is no such
// problem, or if the problem does not come from a watcher.
func (r *Relay) watcherOf(id string) Watcher {
	st := r.Status()
	for _, w := range r.opts.allWatchers() {
		code := w.Report(&st).Code
		if slices.ContainsFunc(st.Problems, func(p problem.Problem) bool { return p.ID == id && p.Code == code }) {
			return w
		}
	}
	return nil
}

// dismissAfterRecount repeats the count of w, and returns an error if the problem with that id is still listed.
// Removing such a problem would not help, because the next count would report it again.
func (r *Relay) dismissAfterRecount(ctx context.Context, w Watcher, id string) (string, error) {
	w.Recount(ctx)
	if slices.ContainsFunc(r.Status().Problems, func(p problem.Problem) bool { return p.ID == id }) {
		return "", errors.New("nothing was dismissed: its rows are still waiting; publish or discard them " +
			"with the steps that outbox-relay status shows")
	}
	return "dismissed " + quote.Terminal(id), nil
}
