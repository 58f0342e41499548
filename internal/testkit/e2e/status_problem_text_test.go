package e2e_test

import (
	"regexp"
	"slices"
	"testing"

	"outbox-relay/internal/problem"
)

var commandWords = regexp.MustCompile(`outbox-relay [a-z]|kafka-[a-z]+\.sh|\b(GRANT \w+ ON|SET GLOBAL|ALTER TABLE) `)

// expectPlainText fails unless a problem has a step, and keeps errors of drivers and commands out of its sentences.
func expectPlainText(t *testing.T, p problem.Problem) {
	t.Helper()
	shown := p.Steps.Shown()
	if len(shown) == 0 || len(shown) > 4 {
		t.Errorf("%s shows %d steps: %s", p.Code, len(shown), p.Line())
	}
	sentences := append(slices.Clone(p.Effects), p.What)
	for _, step := range p.Steps {
		sentences = append(sentences, step.Text)
	}
	for _, s := range sentences {
		if driverWords.MatchString(s) || commandWords.MatchString(s) {
			t.Errorf("%s has a command or a driver's error in %q", p.Code, s)
		}
	}
}

// showScreen logs what status prints.
func (s *auditSite) showScreen() {
	s.t.Helper()
	out, _ := s.relay.Command(testContext(s.t), "status") // its exit code says that there is a problem
	s.t.Log("\n" + out.Stdout)
}
