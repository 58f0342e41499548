package verify

import (
	"testing"
	"time"

	"outbox-relay/internal/kafka/kafkaread"
)

func TestACompactedTopicIsReadFromItsBroker(t *testing.T) {
	t.Parallel()
	look := ReadBounds{Shared: kafkaread.NewShare("", time.Minute).Since(time.Now())}
	for _, compacted := range []bool{false, true} {
		one := &topic{Partitions: 1, Compacted: compacted}
		if shared := look.narrow(one, []partition{{end: 5}}, nil)[0].shared != nil; shared == compacted {
			t.Errorf("compacted %t, shared %t", compacted, shared)
		}
	}
}
