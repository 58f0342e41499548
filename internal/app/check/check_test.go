package check

import (
	"testing"

	"outbox-relay/config"
	"outbox-relay/internal/app/preflight"
	"outbox-relay/internal/problem/checks"
)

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
