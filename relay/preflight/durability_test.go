package preflight

import (
	"testing"

	"outbox-relay/relay/kafka"
)

// Azure Event Hubs lists no replicas, and may omit settings.
func TestUnlistedReplicasAreUnknown(t *testing.T) {
	t.Parallel()
	for _, inSync := range []int{0, 1} {
		k := &cluster{plan: &plan{Options: Options{RowLimit: 16 << 20}}}
		k.topic(&kafka.TopicInspection{Name: "t", Exists: true, Partitions: 2, MinInSync: inSync}, nil)
		if len(k.items) != 1 || k.items[0].State != Unknown {
			t.Errorf("with min.insync.replicas %d: got %+v", inSync, k.items)
		}
	}
}
