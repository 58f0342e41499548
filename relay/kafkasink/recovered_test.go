package kafkasink

import (
	"errors"
	"testing"
	"time"

	"outbox-relay/internal/kafka/publisher"
)

func TestTheLastErrorEndsWithItsCause(t *testing.T) {
	t.Parallel()
	now := time.Now()
	for name, c := range map[string]struct {
		stats publisher.Stats
		want  bool
	}{
		"nothing waits":           {publisher.Stats{LastAnswer: now}, true},
		"only newer records wait": {publisher.Stats{LastAnswer: now, OldestAge: time.Second}, true},
		"an older record waits":   {publisher.Stats{LastAnswer: now, OldestAge: time.Hour}, false},
		"no response since":       {publisher.Stats{LastAnswer: now.Add(-time.Hour)}, false},
		"a topic is stalled":      {publisher.Stats{LastAnswer: now, Stalled: make([]publisher.Stall, 1)}, false},
		"a quota applies":         {publisher.Stats{LastAnswer: now, Throttled: true}, false},
		"there is no producer id": {publisher.Stats{LastAnswer: now, NoProducerID: errors.New("denied")}, false},
	} {
		c.stats.LastErrorAt = now.Add(-time.Minute)
		if got := recovered(&c.stats, now); got != c.want {
			t.Errorf("%s: recovered is %t", name, got)
		}
	}
}
