//tier:long

package e2e_test

import (
	"fmt"
	"testing"

	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/e2e"
	"outbox-relay/internal/testkit/sandbox"
)

func TestWaitingDeadLettersAreCountedAfterASkip(t *testing.T) {
	t.Parallel()
	dead := sandbox.SharedKafka(t).NewTopic(t, 2, nil)
	s, _ := newPlainSite(t, e2e.SiteOptions{}, false, serialKey, ", poison: {topic: "+dead+"}")
	r := start(t, s.Site, e2e.RelayOptions{Args: []string{"--set=audit.enabled=false", "--set=source.heartbeat=1s"}})
	s.exec("INSERT INTO plain_1 (k) VALUES ('k')")
	var halted status.Status
	waitStatus(t, r, "it halts", func(st status.Status) bool {
		halted = st
		return st.Halt != nil
	})
	s.command(r, "skip", halted.Halt.Position, "--dead-letter")
	metric := fmt.Sprintf("outbox_relay_waiting_dead_letters{source=%q,topic=%q}", halted.Name, dead)
	sandbox.Eventually(t, metric+" is 1", func() bool {
		n, _ := r.Metric(t.Context(), metric)
		return n == 1
	})
}
