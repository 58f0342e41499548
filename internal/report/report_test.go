package report

import (
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/problem"
	"outbox-relay/relay"
)

func TestAStandbyGivesNoAllClearForTheRows(t *testing.T) {
	st := &relay.Status{Role: relay.RoleStandby, Ready: true, Problems: []problem.Problem{}}
	if got := Headline(st, List(st)); !strings.Contains(got, "ask the active instance") {
		t.Errorf("the headline is %q", got)
	}
}

func TestDeadLettersThatAreNotCountedYetAreALowerBound(t *testing.T) {
	for since, want := range map[time.Time]bool{{}: false, time.Now(): true} {
		list := problem.List("", []problem.Problem{{Code: problem.DeadLetters, Since: since, Rows: problem.Rows{Count: 1}}})
		if _, exact := countRows(list); exact != want {
			t.Errorf("since %v: exact is %t", since, exact)
		}
	}
}
