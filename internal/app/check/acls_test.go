package check

import (
	"slices"
	"testing"

	"outbox-relay/internal/app/preflight"
	"outbox-relay/internal/problem/checks"
)

func TestNoACLIsMissingOnlyIfKafkaWasAsked(t *testing.T) {
	t.Parallel()
	found := []preflight.Item{{MissingACLs: []string{"a"}, Commands: []string{"x"}}, {MissingACLs: []string{"a", "b"}}}
	for _, c := range []struct {
		part  checks.Part
		name  string
		state preflight.State
		asked bool
	}{
		{checks.Kafka, checks.Brokers, preflight.OK, true},
		{checks.Kafka, checks.Brokers, preflight.Failed, false},
		{checks.Kafka, checks.Topics, preflight.Unknown, false},
		{checks.Kafka, checks.ACLs, preflight.Unknown, false},
	} {
		item := preflight.Item{ID: checks.ID{Part: c.part, Name: c.name}, State: c.state}
		commands, err := MissingACLs(append(slices.Clone(found), item))
		if (err == nil) != c.asked || slices.Equal(commands, []string{"a", "b"}) != c.asked {
			t.Errorf("%+v: got %q, %v", c, commands, err)
		}
	}
}

func TestAFailedMySQLLoginLeavesTheACLsUnknownIfRowsNameTheTopics(t *testing.T) {
	t.Parallel()
	login := preflight.Item{ID: checks.ID{Part: checks.Source, Name: checks.Login}, State: preflight.Failed}
	unread := preflight.Item{ID: checks.ID{Part: checks.Kafka, Name: checks.RowTopics}, State: preflight.Unknown}
	missing := preflight.Item{MissingACLs: []string{"a"}}

	for name, c := range map[string]struct {
		items    []preflight.Item
		complete bool
	}{
		"fixed topics":     {[]preflight.Item{login, missing}, true},
		"topics from rows": {[]preflight.Item{login, unread, missing}, false},
	} {
		commands, err := MissingACLs(c.items)
		if (err == nil) != c.complete || !slices.Equal(commands, []string{"a"}) {
			t.Errorf("%s: got %q, %v", name, commands, err)
		}
	}
}
