package e2e_test

import (
	"testing"
	"time"

	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/relay"
)

func TestRetentionKeepsTheOnlyCopyDuringALossInKafka(t *testing.T) {
	t.Parallel()
	s := newMarkSite(t, e2e.SiteOptions{})
	r := s.start("action: mark")
	s.add("order", "lost")
	s.awaitAllPublished()
	s.deleteKind("order")
	s.createKind("order", 1)
	s.add("order", "later")
	s.awaitAllPublished()
	var losses []relay.PossibleLoss
	waitStatus(t, r, "a possible loss", func(st relay.Status) bool {
		losses = st.PossibleLosses
		return len(losses) > 0
	})
	stop(t, r)

	s.exec("UPDATE orders_outbox SET published_at = published_at - INTERVAL 2 DAY")
	r = s.start("action: mark, retention: 1d")
	waitActive(t, r)
	time.Sleep(2 * time.Second) // no event shows that a pass was left out
	s.expect(rowStatuses, "lost=PUBLISHED later=PUBLISHED")
	s.awaitWarning(r, "retention waits")
	s.command(r, "dismiss", losses[0].ID)
	s.await(rowStatuses, "")
}
