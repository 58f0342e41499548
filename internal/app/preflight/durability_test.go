package preflight

import (
	"testing"

	"outbox-relay/internal/kafka/publisher"
)

// Azure Event Hubs lists no replicas, and may omit settings.
func TestUnlistedReplicasAreUnknown(t *testing.T) {
	t.Parallel()
	for _, inSync := range []int{0, 1} {
		k := &cluster{plan: &plan{RowLimit: 16 << 20}}
		k.topic(&publisher.TopicInspection{Name: "t", Exists: true, Partitions: 2, MinInSync: inSync}, nil)
		if len(k.items) != 1 || k.items[0].State != Unknown {
			t.Errorf("with min.insync.replicas %d: got %+v", inSync, k.items)
		}
	}
}

func TestATopicWithTooFewReplicasInSyncFails(t *testing.T) {
	t.Parallel()
	for inSync, want := range map[int]State{0: OK, 1: Failed, 2: OK, 3: OK} { // 0 is unknown
		k := &cluster{plan: &plan{}}
		k.topic(&publisher.TopicInspection{
			Name: "t", Exists: true, Partitions: 2, ReplicationFactor: 3, MinInSync: 2, InSync: inSync,
		}, nil)
		if len(k.items) != 1 || k.items[0].State != want || want == Failed && k.items[0].Effect != Outage {
			t.Errorf("with %d in sync: got %+v", inSync, k.items)
		}
	}
}

// Since Kafka 3.7, a broker limits min.insync.replicas to the number of replicas.
func TestAMinimumAboveTheNumberOfReplicasIsOnlyAWarning(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		replicas, minimum, inSync int
		want                      State
	}{{1, 2, 1, Warning}, {2, 3, 2, Warning}, {3, 4, 3, Warning}, {3, 4, 2, Failed}} {
		k := &cluster{plan: &plan{}}
		k.topic(&publisher.TopicInspection{
			Name: "t", Exists: true, Partitions: 2, ReplicationFactor: c.replicas, MinInSync: c.minimum, InSync: c.inSync,
		}, nil)
		if len(k.items) != 1 || k.items[0].State != c.want || c.want == Failed && k.items[0].Effect != Outage {
			t.Errorf("%+v: got %+v", c, k.items)
		}
	}
}
