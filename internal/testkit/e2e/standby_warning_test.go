package e2e_test

import (
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

// With the Kafka store, the warning stayed until the standby's next check, five minutes later.
//
//tier:long
func TestAStandbyStopsWarningOnceTheLeaderRetiresTheTable(t *testing.T) {
	t.Parallel()
	s := site(t, e2e.SiteOptions{KafkaStore: true})
	addTable(t, s, "retired")
	leader := start(t, s, e2e.RelayOptions{})
	waitMarked(t, s, leader)
	without := configOf(t, leader)
	reload := func(config string) {
		t.Helper()
		applied, err := leader.Reload(testContext(t), config)
		if err != nil || !applied {
			t.Fatalf("the reload is refused: %v", err)
		}
		waitMarked(t, s, leader)
	}
	reload(strings.Replace(without, "tables:\n", "tables:\n  - {table: "+s.Database()+".retired, from: latest}\n", 1))
	standby := start(t, s, e2e.RelayOptions{Config: without})
	waitStatus(t, standby, "it warns", func(st status.Status) bool {
		return strings.Contains(strings.Join(st.Warnings, " "), "has no such rule")
	})

	reload(without)
	if !sandbox.Within(2*time.Minute, func() bool { return len(settled(t, standby).Warnings) == 0 }) {
		t.Error("the standby still warns")
	}
}
