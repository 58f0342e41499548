package backlog

import (
	"testing"

	"outbox-relay/internal/deadletter"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/testkit/golden"
)

func TestStatusGolden(t *testing.T) {
	t.Parallel()
	letters := func(reason string, unpublishable int) func() []problem.Problem {
		return func() []problem.Problem {
			w := &pendingSummary{count: 12, unpublishable: unpublishable, parksKeys: unpublishable == 0, oldest: golden.Began}
			for _, id := range []string{"1042", "1043"} {
				var e deadletter.Entry
				e.Table, e.ID, e.Reason = golden.Table, id, reason
				w.examples = append(w.examples, e)
			}
			return []problem.Problem{w.asProblem("orders.dead-letters")}
		}
	}
	golden.Check(t, "65 Dead letters", func(s *golden.Section) {
		s.Problems("Dead letters can be redriven", letters("refused", 0))
		s.Problems("Dead letters have no complete record", letters("null_key", 12))
	})
}
