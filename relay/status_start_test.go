package relay

import (
	"errors"
	"testing"
	"time"
)

func TestAStartWaitsForTheFirstResponseOfABroker(t *testing.T) {
	t.Parallel()
	const patience = time.Minute
	none := []string{}
	for name, c := range map[string]struct {
		sink    SinkStats
		running time.Duration
		want    bool
	}{
		"no attempt has ended":   {SinkStats{Connected: none}, 0, true},
		"the login is refused":   {SinkStats{Connected: none, Unreachable: errors.New("refused")}, 0, true},
		"a broker has responded": {SinkStats{Connected: none, LastAnswer: time.Now()}, 0, false},
		"a sink without servers": {SinkStats{}, 0, false},
		"a sink without times":   {SinkStats{Connected: []string{"k1:9092"}}, 0, false},
		"it counts as an outage": {SinkStats{Connected: none, Unreachable: errors.New("refused")}, 2 * patience, false},
	} {
		st := &Status{StartedAt: time.Now().Add(-c.running)}
		if got := awaitsBrokers(patience, st, c.sink); got != c.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}
