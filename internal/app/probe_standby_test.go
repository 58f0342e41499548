package app

import (
	"testing"

	"outbox-relay/internal/problem/checks"
	"outbox-relay/relay"
	"outbox-relay/relay/preflight"
)

func TestAStandbysCauseDoesNotDependOnDisplayedNames(t *testing.T) {
	t.Parallel()
	for part, want := range map[checks.Part]relay.Cause{
		checks.Relay: relay.CauseName, checks.Source: relay.CauseSource, checks.Marking: relay.CauseSource,
		checks.Kafka: relay.CauseKafka, checks.Registry: relay.CauseKafka, checks.Checkpoint: relay.CauseCheckpoint,
	} {
		item := preflight.Item{ID: checks.ID{Part: part}, Area: "kafka", State: preflight.Failed, Effect: preflight.Outage}
		if got := obstacleOf(&preflight.Report{Items: []preflight.Item{item}}).Cause; got != want {
			t.Errorf("part %d: cause %s, want %s", part, got, want)
		}
	}
}
