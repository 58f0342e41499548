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
		stats state
		want  bool
	}{
		"nothing waits":           {state{LastAnswer: now}, true},
		"only newer records wait": {state{LastAnswer: now, OldestAge: time.Second}, true},
		"an older record waits":   {state{LastAnswer: now, OldestAge: time.Hour}, false},
		"no response since":       {state{LastAnswer: now.Add(-time.Hour)}, false},
		"a topic is stalled":      {state{LastAnswer: now, Stalls: make([]Stall, 1)}, false},
		"a quota applies":         {state{LastAnswer: now, Throttled: true}, false},
		"there is no producer id": {state{LastAnswer: now, Unreachable: errors.New("denied")}, false},
	} {
		c.stats.LastErrorAt = now.Add(-time.Minute)
		if got := c.stats.recovered(now); got != c.want {
			t.Errorf("%s: recovered is %t", name, got)
		}
	}
}
