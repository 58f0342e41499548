package compat

import (
	"encoding/json"
	"errors"
	"os/exec"
	"strconv"
	"strings"
	"testing"

	"outbox-relay/internal/status"
)

// During a rollout, the status command of one build meets the relay of the other. Its layout is no promise.
func TestStatusReadsTheOtherBuild(t *testing.T) {
	t.Parallel()
	eachDirection(t, latest, func(t *testing.T, running, asking *build) {
		s := newMarkingSite(t, "binlog")
		address, stop := s.start(running, auditOn...)
		defer stop()
		ask := func(ready bool, words ...string) {
			t.Helper()
			s.wantStatus(asking, address, ready, words...)
		}
		s.awaitAudited(address, 0)
		s.awaitStatus(address, "readiness", func(status status.Status) bool { return status.Ready })
		ask(true)

		s.insertUnlogged()
		id := s.awaitLoss(address)
		ask(true, id)

		// An earlier command does not know the token that today's relay creates.
		run(t, s.dir, current.binary, "pause", "--set=http.address="+address)
		s.awaitStatus(address, "the pause", func(status status.Status) bool { return !status.Ready })
		ask(false, id)
	})
}

// wantStatus runs b's status command as text and as JSON. Both must have the relay's name and the words.
func (s *site) wantStatus(b *build, address string, ready bool, words ...string) {
	s.t.Helper()
	wantCode := 1
	if ready {
		wantCode = 0
	}
	name := s.name[:min(len(s.name), 48)]
	for _, asJSON := range []bool{false, true} {
		out, err := output(s.dir, b.binary, "status", "--json="+strconv.FormatBool(asJSON), "--set=http.address="+address)
		code := 0
		if exit, ok := errors.AsType[*exec.ExitError](err); ok {
			code = exit.ExitCode()
		} else {
			must(s.t, err)
		}
		if code != wantCode {
			s.t.Errorf("status of %s exits %d, want %d: %v\n%s", b.name, code, wantCode, err, out)
		}
		for _, word := range append([]string{name}, words...) {
			if !strings.Contains(out, word) {
				s.t.Errorf("status of %s does not print %q:\n%s", b.name, word, out)
			}
		}
		if asJSON {
			var status status.Status
			must(s.t, json.Unmarshal([]byte(out), &status))
			if status.Name != name || status.Ready != ready {
				s.t.Errorf("status of %s reports %s as ready=%t, want %s and %t", b.name, status.Name, status.Ready, name, ready)
			}
		}
	}
}
