package start

import (
	"testing"

	"outbox-relay/config"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/status/stored"
	"outbox-relay/internal/testkit/golden"
)

func TestStatusGolden(t *testing.T) {
	t.Parallel()
	golden.Check(t, "66 What a start finds", func(s *golden.Section) {
		// A configuration without tables and servers makes restoredServer use only what it is given.
		restored := restoredServer(t.Context(), new(config.Config), &undone{
			server: golden.Server(), transactions: *golden.Transactions(5001, 5002), highestID: 1043,
			positions: map[string]bool{"first": true, "second": true},
			topics:    []string{golden.Topic}, ids: []string{"1042", "1043"},
		})
		restored.Since = golden.Began
		s.Sample("MySQL was restored", func(tr *golden.Trouble) { tr.Stored.Incidents = problem.Stored{*restored} })

		s.Sample("The checkpoint was lost", func(tr *golden.Trouble) {
			lost := stored.NewProblem(problem.CheckpointLost, golden.Unavailable, "", problem.Do(golden.Unavailable))
			tr.Stored.Incidents = problem.Stored{*lost}
		})
		s.Wording("internal/app/start", "lostCheckpoint")

		s.Loss("The first start skipped the existing rows", loss.Loss{Reason: loss.StartLatest, Detail: golden.Unavailable})
		s.Wording("internal/app/start", "omittedRows")
	})
}
