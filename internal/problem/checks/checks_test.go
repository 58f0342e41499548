package checks

import (
	"strings"
	"testing"

	"outbox-relay/internal/problem"
)

func TestAdviceKeepsEachCommandWithItsCondition(t *testing.T) {
	wait, fix := problem.Do("wait"), problem.Run(problem.Fix, "mend it", "a")
	giveUp := problem.Run(problem.GiveUp, "to drop the rows", "b")
	for _, c := range []struct {
		steps            problem.Steps
		remedy, commands string
	}{
		{nil, "", ""},
		{problem.Steps{wait, fix}, "wait; mend it", "a"},
		{problem.Steps{fix, wait}, "mend it: a; wait", "a"},
		{problem.Steps{fix, giveUp}, "mend it: a; to drop the rows: b", "a"},
		{problem.Steps{giveUp}, "to drop the rows: b", ""},
	} {
		if remedy, commands := RemedyAndCommands(c.steps); remedy != c.remedy || strings.Join(commands, ",") != c.commands {
			t.Errorf("%v: got %q and %q", c.steps, remedy, commands)
		}
	}
}
