package relay_test

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/status"
	"outbox-relay/relay"
)

// leftovers is a watcher that reports one problem until it has counted again without finding a row.
type leftovers struct {
	prepared, running, counted, remains, listed atomic.Bool
}

func (w *leftovers) Prepare(context.Context) { w.prepared.Store(true) }
func (w *leftovers) Recount(context.Context) { w.listed.Store(w.remains.Load()) }

func (w *leftovers) Run(ctx context.Context) {
	w.running.Store(w.prepared.Load())
	<-ctx.Done()
	w.running.Store(false)
}

func (w *leftovers) Report(*status.Status) relay.Findings {
	found := relay.Findings{Code: problem.RowsPending, Measurement: problem.Due}
	if w.counted.Load() {
		found.Measurement = problem.Measured
	}
	if w.listed.Load() {
		found.Problems = []problem.Problem{problem.New(problem.RowsPending, "a row is left over")}
	}
	return found
}

func TestAWatcherRunsWithTheSessionAndItsProblemEndsOnlyByARecount(t *testing.T) {
	scenario(t, func(t *testing.T, g *rig) {
		w := new(leftovers)
		g.options.Watchers = []relay.Watcher{w}
		g.start()
		if !w.running.Load() {
			t.Fatal("the watcher is not running, or was not prepared first")
		}
		if st := g.relay.Status(); st.Problems != nil || !slices.Contains(st.Checking, problem.RowsPending) {
			t.Errorf("before the count, the problems are %v, and the relay is checking for %v", st.Problems, st.Checking)
		}

		w.counted.Store(true)
		w.listed.Store(true)
		list := g.relay.Status().Problems
		if len(list) != 1 || list[0].Code != problem.RowsPending {
			t.Fatalf("the problems are %v", list)
		}
		for _, remains := range []bool{true, false} {
			w.remains.Store(remains)
			if _, err := g.relay.Dismiss(t.Context(), list[0].ID); (err != nil) != remains {
				t.Errorf("the row remains: %t, and the dismissal returns %v", remains, err)
			}
		}

		g.mustStop()
		if w.running.Load() {
			t.Error("the watcher has outlived its session")
		}
	})
}
