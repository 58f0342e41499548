package publisher

import (
	"errors"
	"testing"
	"time"
)

func TestTheLastErrorEndsWithItsCause(t *testing.T) {
	t.Parallel()
	now := time.Now()
	for name, c := range map[string]struct {
		stats Stats
		want  bool
	}{
		"nothing waits":           {Stats{LastAnswer: now}, true},
		"only newer records wait": {Stats{LastAnswer: now, OldestAge: time.Second}, true},
		"an older record waits":   {Stats{LastAnswer: now, OldestAge: time.Hour}, false},
		"no response since":       {Stats{LastAnswer: now.Add(-time.Hour)}, false},
		"a topic is stalled":      {Stats{LastAnswer: now, Stalled: make([]Stall, 1)}, false},
		"a quota applies":         {Stats{LastAnswer: now, Throttled: true}, false},
		"there is no producer id": {Stats{LastAnswer: now, NoProducerID: errors.New("denied")}, false},
	} {
		c.stats.LastErrorAt = now.Add(-time.Minute)
		if got := recovered(&c.stats, now); got != c.want {
			t.Errorf("%s: recovered is %t", name, got)
		}
	}
}
