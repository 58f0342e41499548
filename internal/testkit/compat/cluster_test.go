package compat

import (
	"strings"
	"testing"

	"outbox-relay/internal/testkit/sandbox"
)

func TestRollbackWithTheKafkaCluster(t *testing.T) {
	t.Parallel()
	need(t, latest)
	for _, kind := range stores {
		t.Run(kind, func(t *testing.T) {
			s, store := newSite(t), "--set=checkpoint.store="+kind
			catchUp := func(b *build) {
				run(t, s.dir, b.binary, "run", "--until-caught-up", store)
			}
			catchUp(current)
			for _, b := range []*build{current, latest, current} {
				s.insert(`('a', 'Placed', '1')`)
				catchUp(b)
				shown := run(t, s.dir, current.binary, "checkpoint", "show", "--json", store)
				if !strings.Contains(shown, `"kafka_cluster"`) || strings.Contains(shown, "possible_losses") {
					t.Errorf("after a run of %s the checkpoint is %s", b.name, shown)
				}
			}
			s.wantRecords("a=1 a=1 a=1")
		})
	}
}

// Polling has no position, so without the audit nothing else makes it save.
func TestPollingStoresTheKafkaCluster(t *testing.T) {
	t.Parallel()
	need(t, latest)
	s := newMarkingSite(t, "poll")
	_, stop := s.start(current, "--set=audit.enabled=false")
	s.insert(`('a', 'Placed', '1')`)
	s.awaitMarked()
	sandbox.Eventually(t, "the cluster to be stored", func() bool {
		return strings.Contains(run(t, s.dir, current.binary, "checkpoint", "show", "--json"), `"kafka_cluster"`)
	})
	stop()
	run(t, s.dir, latest.binary, "run", "--until-caught-up")
}
