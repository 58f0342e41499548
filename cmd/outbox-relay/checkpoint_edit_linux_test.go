package main

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"outbox-relay/internal/testkit/sandbox"
)

func TestCheckpointChangesAskOnATerminal(t *testing.T) {
	t.Parallel()
	s := offlineSite(t)
	for _, c := range []struct {
		command, typed, position string
		code                     int
	}{
		{"set " + someUUID + ":1-900", "\n", ":1-7", 1},
		{"reset", "no\n", ":1-7", 1},
		{"set " + someUUID + ":1-8", "y\n", ":1-8", 0},
		{"set " + someUUID + ":1-9 --yes", "no\n", ":1-9", 0},
	} {
		cmd := exec.CommandContext(t.Context(), os.Args[0], strings.Fields("checkpoint "+c.command+" --offline")...)
		cmd.Dir, cmd.Env, cmd.Stdin = s.dir, append(os.Environ(), childVariable+"=1"), sandbox.TerminalWithInput(t, c.typed)
		if out, err := cmd.CombinedOutput(); cmd.ProcessState.ExitCode() != c.code {
			t.Errorf("%s, typing %q: %v\n%s", c.command, c.typed, err, out)
		}
		s.wantPosition(someUUID + c.position)
	}
}
