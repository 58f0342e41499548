package poison_test

import (
	"testing"

	"outbox-relay/internal/poison"
	"outbox-relay/router"
)

func TestARowWithoutARuleGetsTheDefaultPolicy(t *testing.T) {
	t.Parallel()
	all := poison.Policies{
		ByRule:  []poison.Policy{{Action: poison.Halt}, {Action: poison.DeadLetter, Topic: "dead"}},
		Default: poison.Policy{Action: poison.Skip},
	}
	for rule, want := range map[int]poison.Action{
		0: poison.Halt, 1: poison.DeadLetter, 2: poison.Skip, int(router.NoRule): poison.Skip,
	} {
		if got := all.Of(rule).Action; got != want {
			t.Errorf("rule %d has the action %d, want %d", rule, got, want)
		}
	}
}
