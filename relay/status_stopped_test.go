package relay

import (
	"strings"
	"testing"
)

func TestAWaitForACommitIsNotBlamedOnTheBuffer(t *testing.T) {
	t.Parallel()
	for exactlyOnce, want := range map[bool]string{false: "buffer is full", true: "transaction cannot commit"} {
		if p := readingStopped(exactlyOnce); !strings.Contains(p.What, want) || !strings.Contains(p.AsEffect, want) {
			t.Errorf("exactly-once %t: got %q, and the effect %q", exactlyOnce, p.What, p.AsEffect)
		}
	}
}
