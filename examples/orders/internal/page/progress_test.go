package page

import (
	"fmt"
	"testing"

	"outbox-relay/examples/orders/internal/lab"
)

func TestAllowedOperations(t *testing.T) {
	steps := []lab.Step{{}, {}, {Allows: lab.CancelOrder}}
	for _, c := range []struct {
		phase phase
		done  int
		want  string
	}{
		{unstarted, 0, "[place cancel resolve]"},
		{passed, 3, "[place cancel resolve]"},
		{stopped, 1, "[place cancel resolve]"},
		{paused, 1, "[]"},
		{paused, 2, "[cancel]"},
		{running, 2, "[]"},
		{failed, 2, "[]"},
		{stopping, 2, "[]"},
	} {
		if got := fmt.Sprint(progress{Phase: c.phase, Done: c.done, steps: steps}.allowed()); got != c.want {
			t.Errorf("%q after %d steps allows %s, want %s", c.phase, c.done, got, c.want)
		}
	}
}
