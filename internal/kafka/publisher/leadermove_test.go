package publisher_test

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"
)

func TestACompletedChangeOfLeaderIsNotTheLastError(t *testing.T) {
	t.Parallel()
	cluster, brokers := fake(t, kfake.NumBrokers(2), kfake.SeedTopics(1, "moved"))
	h := start(t, brokers, func(*setup) {})
	for _, leader := range []int32{0, 1} {
		if err := cluster.MoveTopicPartition("moved", 0, leader); err != nil {
			t.Fatal(err)
		}
		h.publish("moved", 1, 1)
		h.drain(patience)
	}
	if err := h.p.State().LastError; err != nil {
		t.Errorf("the last error is %v", err)
	}
}
