package check

import (
	"testing"
	"time"

	"outbox-relay/internal/kafka/kafkaread"
)

func TestATopicMustOutlastTheDelayAndTheSweep(t *testing.T) {
	const day = 24 * time.Hour
	for _, c := range []struct {
		retention, delay time.Duration
		want             bool
	}{
		{0, day, true},
		{7 * day, day, true},
		{7 * day, 6 * day, true},
		{time.Hour, time.Minute, true},
		{day + time.Hour, day, false},
		{day, day, false},
		{time.Hour, day, false},
	} {
		if got := outlasts(kafkaread.Topic{Retention: c.retention}, c.delay); got != c.want {
			t.Errorf("a retention of %v, a delay of %v: got %t", c.retention, c.delay, got)
		}
	}
}
