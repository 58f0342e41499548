package app

import (
	"fmt"
	"slices"
	"testing"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/checks"
	"outbox-relay/relay/preflight"
)

func TestAFailingRuleDoesNotExcuseAnotherAtItsIndex(t *testing.T) {
	t.Parallel()
	old := preflight.Item{Name: "tables[1].schema", State: preflight.Failed, Detail: "no subject a"}
	old.ID = checks.ID{Part: checks.Registry, Name: checks.Schema}
	moved, other := old, old
	moved.Name, other.Detail = "tables[2].schema", "no subject b"
	if !sameFinding(old, moved) {
		t.Error("moving a rule made its failure new")
	}
	if sameFinding(old, other) {
		t.Error("another rule's failure counts as known")
	}
}

func TestARefusedReloadKeepsCommandsOutOfItsDescription(t *testing.T) {
	t.Parallel()
	denied := func(topic string) preflight.Item {
		return preflight.Item{
			Area: "kafka", Name: "topic " + topic, Detail: "denied", Remedy: "grant the ACL",
			Commands: []string{"kafka-acls.sh --topic " + topic, "kafka-acls.sh --cluster"},
		}
	}

	err := reloadRefusal([]preflight.Item{denied("a"), denied("b")})
	p := problem.From(problem.ReloadFailed, fmt.Errorf("relay r: %w", err))
	if want := "relay r: kafka: topic a: denied; kafka: topic b: denied"; p.What != want {
		t.Errorf("the description is %q, want %q", p.What, want)
	}

	var commands []string
	for _, step := range p.Steps {
		commands = append(commands, step.Command)
	}
	const reloadStep = ""
	want := []string{"kafka-acls.sh --topic a", "kafka-acls.sh --cluster", "kafka-acls.sh --topic b", reloadStep}
	if !slices.Equal(commands, want) {
		t.Errorf("the commands are %q, want %q", commands, want)
	}
}
