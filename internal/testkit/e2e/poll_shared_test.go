package e2e_test

import (
	"strconv"
	"testing"

	"outbox-relay/internal/testkit/e2e"
)

// The first relay dies between Kafka's acknowledgement and its mark. Its lease lasts until the test ends it.
//
//tier:long
func TestPollersWithDifferentNamesShareATableThroughAKill(t *testing.T) {
	t.Parallel()
	s := newPollSite(t, e2e.SiteOptions{})
	poller := func(name string, o e2e.RelayOptions) *e2e.Relay {
		o.Checkpoint = s.CheckpointPath() + name
		o.Args = []string{"--set=name=" + s.Name + name, "--set=source.poll.lease=1h"}
		return start(t, s.Site, o)
	}

	s.add("order", "held")
	killed := poller("-a", e2e.RelayOptions{Build: e2e.Build{Failpoints: true}, Failpoint: "acked:1"})
	if _, err := killed.WaitExit(testContext(t)); err != nil {
		t.Fatal(err)
	}
	s.expect(rowStatuses, "held=PROCESSING")

	// Two others are active at once. They leave the dead relay's key alone, and publish every other row once.
	waitActive(t, poller("-b", e2e.RelayOptions{}))
	waitActive(t, poller("-c", e2e.RelayOptions{}))
	s.add("order", "held")
	s.fill(3, "'order'")
	s.await(rowStatuses+" WHERE status <> 'PUBLISHED'", "held=PROCESSING held=PENDING")

	s.exec("UPDATE orders_outbox SET locked_until = NOW() - INTERVAL 1 SECOND WHERE status = 'PROCESSING'")
	s.awaitAllPublished()
	want := map[string]int{"held": 3} // its first row repeats
	for n := range 1000 {
		want[strconv.Itoa(n)] = 1
	}
	expectDeliveries(t, s.Site, want)
}
