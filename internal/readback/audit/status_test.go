package audit

import (
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/problem"
)

func TestAnAuditThatIsBehindSaysWhetherItWaits(t *testing.T) {
	t.Parallel()
	for waiting, want := range map[string]string{
		"":                    "behind, and is catching up; wait for the audit",
		"the relay to resume": "behind, and is waiting for the relay to resume",
	} {
		a := New(&Options{Delay: time.Second}, nil, noLosses)
		a.state.Through, a.waitingFor = time.Now().Add(-time.Hour), waiting
		if got := strings.Join(problem.Lines(a.Status().Warnings), " "); !strings.Contains(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
