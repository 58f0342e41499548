package kafkasink

import (
	"errors"
	"testing"
	"time"

	"outbox-relay/relay/kafka"
)

func TestTheLastErrorEndsWithItsCause(t *testing.T) {
	t.Parallel()
	now := time.Now()
	for name, c := range map[string]struct {
		stats kafka.Stats
		want  bool
	}{
		"nothing waits":           {kafka.Stats{LastAnswer: now}, true},
		"only newer records wait": {kafka.Stats{LastAnswer: now, OldestAge: time.Second}, true},
		"an older record waits":   {kafka.Stats{LastAnswer: now, OldestAge: time.Hour}, false},
		"no response since":       {kafka.Stats{LastAnswer: now.Add(-time.Hour)}, false},
		"a topic is stalled":      {kafka.Stats{LastAnswer: now, Stalled: make([]kafka.Stall, 1)}, false},
		"a quota applies":         {kafka.Stats{LastAnswer: now, Throttled: true}, false},
		"there is no producer id": {kafka.Stats{LastAnswer: now, NoProducerID: errors.New("denied")}, false},
	} {
		c.stats.LastErrorAt = now.Add(-time.Minute)
		if got := recovered(&c.stats, now); got != c.want {
			t.Errorf("%s: recovered is %t", name, got)
		}
	}
}
