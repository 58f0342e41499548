package e2e_test

import (
	"testing"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/testkit/e2e"
)

//tier:slow
func TestAPartlyRepairedLossCountsTheRowsThatAreLeft(t *testing.T) {
	t.Parallel()
	s, _ := newPlainSite(t, e2e.SiteOptions{}, false, serialKey, idHeader)
	s.run()
	s.audited()
	expectMissing := func(want int64) {
		t.Helper()
		var got int64
		problems := s.audited().Problems
		for _, p := range problems {
			if p.Code == problem.PossibleLoss {
				got += p.Rows.Count
			}
		}
		if got != want {
			t.Fatalf("want %d missing rows: %+v", want, problems)
		}
	}

	const unlogged = "SET sql_log_bin = 0; "
	s.exec(unlogged + "INSERT INTO plain_1 (k, v) VALUES ('a', 'v'), ('b', 'v'), ('c', 'v')")
	expectMissing(3)

	s.exec(unlogged + "DELETE FROM plain_1 WHERE id = 2")
	expectCommand(t, s.relay, 7, "Published 2 rows", "fix", "--yes")
	expectMissing(1)
	expectCommand(t, s.relay, 0, "left 1 row", "checkpoint", "show")
	expectCommand(t, s.relay, 7, "stays open", "fix", "--yes")

	s.exec(unlogged + "INSERT INTO plain_1 (id, k, v) VALUES (2, 'b', 'v')")
	expectCommand(t, s.relay, 0, "Published 1 row", "fix", "--yes")
	expectMissing(0)
}
