package audit

import (
	"testing"
	"time"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/readback/verify"
	"outbox-relay/internal/testkit/golden"
)

func TestStatusGolden(t *testing.T) {
	t.Parallel()
	from := golden.Began.Add(-10 * time.Minute)
	golden.Check(t, "70 The audit", func(s *golden.Section) {
		found := new(passResult)
		for _, id := range []string{"1042", "1043"} {
			found.addMissing(verify.Finding{Table: golden.Table, ID: id, Status: verify.Missing, Written: from})
		}
		s.Loss("Rows are missing from Kafka", found.possibleLoss(from, golden.Began))

		const why = "<why the row could not be checked>"
		var unchecked uncheckedRows
		unchecked.addFinding(verify.Finding{Table: golden.Table, ID: "1042", Detail: why, Written: from})
		s.Loss("Rows that are due to be deleted could not be checked", unchecked.possibleLoss(from, golden.Began))
		s.Problems("Rows could not be checked", func() []problem.Problem {
			return []problem.Problem{unknownProblem(12, why, from)}
		})
		s.Problems("The audit is behind", func() []problem.Problem {
			return []problem.Problem{behindProblem(25*time.Minute, "", "")}
		})
		s.Wording("internal/readback/audit", "Status")
	})
}
