package report

import (
	"strings"
	"testing"

	"outbox-relay/internal/problem"
	"outbox-relay/relay"
)

func TestAStandbyGivesNoAllClearForTheRows(t *testing.T) {
	st := &relay.Status{Role: relay.RoleStandby, Ready: true, Problems: []problem.Problem{}}
	if got := Headline(st, List(st)); !strings.Contains(got, "ask the active instance") {
		t.Errorf("the headline is %q", got)
	}
}
