package main

import (
	"errors"
	"io"
	"strings"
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

func TestOnlyBadNewsEndsAQuestionWithCode1(t *testing.T) {
	t.Parallel()
	root := (&cli{out: io.Discard, err: io.Discard}).rootCommand()
	down := errors.New("connection refused")

	for _, name := range questions {
		question, _, err := root.Find(strings.Fields(name))
		if err != nil {
			t.Fatal(err)
		}
		for _, c := range []struct {
			err  error
			want int
		}{
			{nil, exitOK},
			{down, exitUnproved},
			{errReported, exitFailure},
			{errors.Join(down, badNews{errors.New("no checkpoint")}), exitFailure},
			{badNews{usageError{errors.New("add --yes")}}, exitUsage},
		} {
			if got := exitCodeOf(question, c.err); got != c.want {
				t.Errorf("%s exits with %d after %v, want %d", name, got, c.err, c.want)
			}
		}
	}
}
