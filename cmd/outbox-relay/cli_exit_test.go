package main

import (
	"errors"
	"testing"

	"github.com/IBM/sarama"

	"outbox-relay/internal/problem"
)

func TestAnErrorThatSeveralProblemsShareIsPrintedOnce(t *testing.T) {
	t.Parallel()
	err := errors.Join(errors.New("add --yes"), errors.New("add --yes"), errors.New("no relay"))

	if got, want := message(err), "add --yes; no relay"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestTheCommandsThatGrantACLsCanBeCopied(t *testing.T) {
	t.Parallel()
	denied := sarama.ErrTopicAuthorizationFailed
	topic, group := problem.Run(problem.Fix, "run", "acl topic"), problem.Run(problem.Fix, "run", "acl group")
	all := problem.Step{Text: "run", Command: "outbox-relay check --acls", Broad: true}
	const run = "; as a Kafka administrator, run:\n"

	for name, c := range map[string]struct {
		cause error
		steps problem.Steps
		want  string // after the cause
	}{
		"two ACLs":            {denied, problem.Steps{topic, group}, run + "  acl topic\n  acl group"},
		"beside check --acls": {denied, problem.Steps{all, topic}, run + "  acl topic"},
		"no step":             {denied, nil, ""},
		"another step":        {denied, problem.Steps{topic, problem.Restart}, "; run: acl topic; then restart"},
		"another error":       {errors.New("other"), problem.Steps{topic}, "; run: acl topic"},
	} {
		if got := message(problem.Wrap(c.cause, c.steps...)); got != c.cause.Error()+c.want {
			t.Errorf("%s: got %q", name, got)
		}
	}
}
