package app

import (
	"testing"

	"outbox-relay/config"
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

func TestOnlyTheMarkingOfAnExistingTableBlocksAStandby(t *testing.T) {
	t.Parallel()
	missing := checks.New(checks.Failed, checks.Table, "a.missing", "")
	missing.Tolerated = true
	items := []preflight.Item{
		areaSource.item(missing),
		areaSource.item(checks.New(checks.OK, checks.Table, "a.Found", "")),
		areaMarking.item(checks.New(checks.Failed, checks.Table, "a.missing", "")),
		areaMarking.item(checks.New(checks.Failed, checks.Table, "a.found", "")),
	}
	tolerateUnused(items, new(config.Config))
	if got := (&preflight.Report{Items: items}).Obstacle(); got != &items[3] {
		t.Errorf("the obstacle is %+v", got)
	}
}
