package app

import (
	"context"
	"strings"
	"testing"

	"outbox-relay/config"
	"outbox-relay/internal/app/preflight"
	"outbox-relay/internal/problem/checks"
	"outbox-relay/internal/status"
)

func TestAStandbysCauseDoesNotDependOnDisplayedNames(t *testing.T) {
	t.Parallel()
	for part, want := range map[checks.Part]status.Cause{
		checks.Relay: status.CauseName, checks.Source: status.CauseSource, checks.Marking: status.CauseSource,
		checks.Kafka: status.CauseKafka, checks.Registry: status.CauseKafka, checks.Checkpoint: status.CauseCheckpoint,
	} {
		item := preflight.Item{ID: checks.ID{Part: part}, Area: "kafka", State: preflight.Failed, Effect: preflight.Outage}
		if got := obstacleOf(&preflight.Report{Items: []preflight.Item{item}}).Cause; got != want {
			t.Errorf("part %d: cause %s, want %s", part, got, want)
		}
	}
}

// A refused reload once said "grant the ACL", and left out the commands that do so.
func TestAFailedCheckIsDescribedWithItsCommands(t *testing.T) {
	t.Parallel()
	item := &preflight.Item{
		Area: "kafka", Name: "topic", Detail: "denied", Remedy: "grant the ACL",
		Commands: []string{"kafka-acls.sh --topic a", "kafka-acls.sh --group b"},
	}

	got := describeItem(item)
	for _, want := range append([]string{item.Detail, item.Remedy}, item.Commands...) {
		if !strings.Contains(got, want) {
			t.Errorf("%q lacks %q", got, want)
		}
	}
}

func TestAStandbySaysWhichServerHasTimedOut(t *testing.T) {
	t.Parallel()
	expired, cancel := context.WithTimeout(t.Context(), 0)
	defer cancel()
	p := &prober{cfg: &config.Config{}}
	p.cfg.Source.Addresses = []string{"127.0.0.1:1"}

	const want = "MySQL at 127.0.0.1:1 does not answer in time"
	if err := p.logInToSource(expired); err == nil || err.Error() != want {
		t.Errorf("got %v, want %s", err, want)
	}
}
