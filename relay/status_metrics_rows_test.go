package relay

import (
	"maps"
	"testing"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/rowlist"
	"outbox-relay/internal/support/labels"
)

func TestOnlyListedProblemsLabelTheAlerts(t *testing.T) {
	t.Parallel()
	skipped := rowlist.List{{Table: "a.b", Reasons: []rowlist.Reason{"null_key", "too_large"}}}
	ofLetters := []string{"parked", "\xff", "third", "fourth"}

	for code, want := range map[problem.Code][]rowProblem{
		problem.PossibleLoss: {{reason: "purged"}},
		problem.RowsPending:  {{table: "a.b"}},
		problem.RowsSkipped:  {{reason: "null_key"}, {reason: "too_large"}},
		problem.DeadLetters:  {{reason: "parked"}, {reason: "?"}, {reason: labels.Other}},
		problem.Paused:       nil,
	} {
		wanted := map[rowProblem]bool{}
		for _, series := range want {
			series.code = code
			wanted[series] = true
		}

		c := rowProblemCollector{tables: &labels.Bounded{Limit: 2}, reasons: labels.Bounded{Limit: 2}}
		p := problem.Problem{Code: code, Reason: "purged", Rows: problem.Rows{Table: "a.b"}}
		if got := c.series([]problem.Problem{p, p}, skipped, ofLetters); !maps.Equal(got, wanted) {
			t.Errorf("%s has the series %v, want %v", code, got, wanted)
		}
	}
}

func TestAProblemWithoutAKnownReasonStillRaisesItsAlert(t *testing.T) {
	t.Parallel()
	for _, code := range []problem.Code{problem.PossibleLoss, problem.RowsSkipped, problem.DeadLetters} {
		got := new(rowProblemCollector).series([]problem.Problem{{Code: code}}, nil, nil)
		if !maps.Equal(got, map[rowProblem]bool{{code: code}: true}) {
			t.Errorf("%s has the series %v", code, got)
		}
	}
}
