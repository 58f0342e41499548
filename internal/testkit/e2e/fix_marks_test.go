//tier:long

package e2e_test

import (
	"testing"

	"outbox-relay/internal/testkit/e2e"
)

func TestARepairMarksDeliveredRowsThatTheBinlogHasToo(t *testing.T) {
	t.Parallel()
	s := newFixSite(t, e2e.SiteOptions{}, false, ", after_publish: {action: none}")
	s.restartWith("action: none", "action: mark, retention: 7d") // so the binlog is read for deleted rows
	commandSays(t, s.relay, 0, "delivered rows marked as published: 1", "verify", "--since", "1h", "--repair", "--yes")
	s.expectEnd("a")
}
