//tier:slow

package e2e_test

import (
	"strings"
	"testing"

	"outbox-relay/internal/testkit/sandbox"
)

func TestOnlyTheAnswerNoClosesAPurgeWithAGap(t *testing.T) {
	t.Parallel()
	s, m := newPurgeSite(t, marks)
	s.whileStopped(m, rowsOf("b")+rollBack+rowsOf("c"))
	for _, c := range []struct {
		typed string
		args  []string
		code  int
	}{
		{"y\ny\ny\n", nil, exitOpen}, // two plans, and the question
		{"\n", nil, exitOpen},
		{"n\n", []string{"-y"}, exitOpen},
		{"n\n", nil, 0},
	} {
		cmd, err := s.relay.Prepare(testContext(t), append([]string{"fix"}, c.args...)...)
		sandbox.Require(t, err)
		cmd.Stdin = sandbox.TerminalWithInput(t, c.typed)
		out, _ := cmd.CombinedOutput()
		if cmd.ProcessState.ExitCode() != c.code || strings.Contains(string(out), "[Y/n]") != (c.args == nil) {
			t.Errorf("typing %q: %v\n%s", c.typed, cmd.ProcessState, out)
		}
		for line := range strings.Lines(string(out)) {
			if len(line) > 121 && !strings.Contains(line, "outbox-relay ") && !strings.Contains(line, "] ") {
				t.Errorf("a line is not wrapped: %s", line)
			}
		}
	}
	s.expectEnd("a-bc")
}
