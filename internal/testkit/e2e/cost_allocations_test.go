package e2e_test

import (
	"testing"

	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/relay/relaytest"
)

// A row passes through the whole program without an allocation of its own, also where the parts of the program meet:
// what each of them needs is per batch, request and save.
//
// The count must not depend on how busy the machine is. So the rows are a backlog, which fills each batch, and nothing
// asks the relay for its status meanwhile. An idle relay shows what the passing time costs, and that is subtracted.
// The test runs alone, because the traffic of other tests on the shared server would count too.
func TestTheProgramAllocatesNothingForARow(t *testing.T) {
	const rows, most = 100_000, 0.3
	for _, c := range []struct {
		name        string
		exactlyOnce bool
	}{{"at-least-once", false}, {"exactly-once", true}} {
		t.Run(c.name, func(t *testing.T) {
			o := e2e.SiteOptions{ExactlyOnce: c.exactlyOnce}
			s, idleSite := site(t, o), site(t, o)
			r, idle := start(t, s, e2e.RelayOptions{}), start(t, idleSite, e2e.RelayOptions{})
			waitMarked(t, s, r)
			control(t, r, "/pause")
			waitPaused(t, r)
			sandbox.Require(t, s.Fill(testContext(t), rows, 100))
			waitMarked(t, idleSite, idle)
			filled, err := s.Executed(testContext(t))
			sandbox.Require(t, err)

			before := allocations(t, r) - allocations(t, idle)
			control(t, r, "/resume")
			sandbox.Eventually(t, "the checkpoint contains the rows", func() bool {
				stored, err := r.Checkpoint()
				return err == nil && stored.GTIDSet.ContainsSet(filled)
			})
			perRow := (allocations(t, r) - allocations(t, idle) - before) / rows
			t.Logf("%.3f allocations per row", perRow)
			if perRow > most {
				t.Errorf("%.3f allocations per row, want %v at most", perRow, most)
			}
			stop(t, r)
			judge(t, s, relaytest.Options{})
		})
	}
}

func allocations(t *testing.T, r *e2e.Relay) float64 {
	t.Helper()
	n, err := r.Metric(testContext(t), "go_memstats_mallocs_total")
	sandbox.Require(t, err)
	return n
}
