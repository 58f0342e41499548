package admin

import (
	"strings"
	"testing"

	"outbox-relay/internal/problem"
)

func TestTheFirstStepRestoresAllDeniedTopics(t *testing.T) {
	t.Parallel()
	var c Commands
	c.Needs = func() []ACL { return []ACL{{Resource: Topic, Name: "e.", Prefixed: true, Operations: []string{Write}}} }

	for name, topics := range map[string][]string{
		"one topic of a prefix":     {"e.a"},
		"several of a prefix":       {"e.a", "e.b", "e.c"},
		"topics with separate ACLs": {"orders", "payments", "e.a"},
	} {
		var found []problem.Problem
		for _, topic := range topics {
			p := problem.New(problem.TopicStalled, topic, c.AllowSteps(topic, Write)...)
			p.Topic = topic
			found = append(found, p)
		}

		list := problem.List("relay", found)
		if len(list) != 1 || list[0].Steps.Shown()[0].Command != "outbox-relay check --acls" {
			t.Errorf("%s: got %+v", name, list)
		}
		for _, topic := range topics {
			if !strings.Contains(list[0].What, topic) {
				t.Errorf("%s: %q does not name %s", name, list[0].What, topic)
			}
		}
	}
}

func TestOneMissingACLLeadsToAllOthers(t *testing.T) {
	t.Parallel()
	steps := Commands{}.AllowSteps("orders", Write)
	if len(steps) != 2 || steps[1].Command != "outbox-relay check --acls" {
		t.Errorf("got %+v", steps)
	}
}
