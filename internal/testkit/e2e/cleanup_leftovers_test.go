package e2e_test

import (
	"testing"

	"outbox-relay/internal/testkit/e2e"
)

func TestCheckWarnsOfRowsFromBeforeMarkingWasTurnedOn(t *testing.T) {
	t.Parallel()
	s := newMarkSite(t, e2e.SiteOptions{})
	s.add("order", "old")
	s.exec("UPDATE orders_outbox SET created_at = created_at - INTERVAL 1 DAY")
	s.drain(0, "action: none")
	s.add("order", "new")
	r := s.drain(0, "action: mark")
	s.expect(rowStatuses, "old=PENDING new=PUBLISHED")
	expectCommand(t, r, 0, "at least 1 row is pending", "check")
}
