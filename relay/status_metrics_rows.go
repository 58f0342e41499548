package relay

import (
	"strings"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/rowlist"
	"outbox-relay/internal/status"
)

// rowProblems returns Status.RowProblems for the listed problems. skipped are the stored lists of skipped rows, and
// ofLetters the reasons of the pending dead letters.
func (m *metrics) rowProblems(
	listed []problem.Problem, skipped rowlist.List, ofLetters []string,
) map[status.RowProblem]bool {
	all := map[status.RowProblem]bool{}
	for _, p := range listed {
		var reasons []string
		switch p.Code {
		case problem.PossibleLoss:
			reasons = []string{p.Reason}
		case problem.DeadLetters:
			for _, reason := range ofLetters {
				reasons = append(reasons, m.reasons.Of(strings.ToValidUTF8(reason, "?")))
			}
		case problem.RowsSkipped:
			if notice := skipped.Of(p.Rows.Table); notice != nil {
				for _, reason := range notice.Reasons {
					reasons = append(reasons, string(reason))
				}
			}
		case problem.RowsPending:
			all[status.RowProblem{Code: p.Code, Table: m.tables.Of(p.Rows.Table)}] = true
			continue
		default: // its alert has no label of its own, or another gauge
			continue
		}

		// The alert depends on the series, so a problem needs one before its reason is known.
		if len(reasons) == 0 {
			reasons = []string{""}
		}
		for _, reason := range reasons {
			all[status.RowProblem{Code: p.Code, Reason: reason}] = true
		}
	}
	return all
}
