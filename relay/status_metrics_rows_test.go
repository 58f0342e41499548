package relay

import (
	"maps"
	"testing"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/rowlist"
	"outbox-relay/internal/status"
	"outbox-relay/internal/support/labels"
)

func TestOnlyListedProblemsLabelTheAlerts(t *testing.T) {
	t.Parallel()
	skipped := rowlist.List{{Table: "a.b", Reasons: []rowlist.Reason{"null_key", "too_large"}}}
	ofLetters := []string{"parked", "\xff", "third", "fourth"}

	for code, want := range map[problem.Code][]status.RowProblem{
		problem.PossibleLoss: {{Reason: "purged"}},
		problem.RowsPending:  {{Table: "a.b"}},
		problem.RowsSkipped:  {{Reason: "null_key"}, {Reason: "too_large"}},
		problem.DeadLetters:  {{Reason: "parked"}, {Reason: "?"}, {Reason: labels.Other}},
		problem.Paused:       nil,
	} {
		wanted := map[status.RowProblem]bool{}
		for _, series := range want {
			series.Code = code
			wanted[series] = true
		}

		c := metrics{tables: labels.Bounded{Limit: 2}, reasons: labels.Bounded{Limit: 2}}
		p := problem.Problem{Code: code, Reason: "purged", Rows: problem.Rows{Table: "a.b"}}
		if got := c.rowProblems([]problem.Problem{p, p}, skipped, ofLetters); !maps.Equal(got, wanted) {
			t.Errorf("%s has the series %v, want %v", code, got, wanted)
		}
	}
}

func TestAProblemWithoutAKnownReasonStillRaisesItsAlert(t *testing.T) {
	t.Parallel()
	for _, code := range []problem.Code{problem.PossibleLoss, problem.RowsSkipped, problem.DeadLetters} {
		got := new(metrics).rowProblems([]problem.Problem{{Code: code}}, nil, nil)
		if !maps.Equal(got, map[status.RowProblem]bool{{Code: code}: true}) {
			t.Errorf("%s has the series %v", code, got)
		}
	}
}
