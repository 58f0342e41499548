package relay

import (
	"errors"
	"testing"
	"time"

	"outbox-relay/internal/sink"
	"outbox-relay/internal/status"
)

func TestAStartWaitsForTheFirstResponseOfABroker(t *testing.T) {
	t.Parallel()
	const patience = time.Minute
	none := []string{}
	for name, c := range map[string]struct {
		sink    sink.Stats
		running time.Duration
		want    bool
	}{
		"no attempt has ended":   {sink.Stats{Connected: none}, 0, true},
		"the login is refused":   {sink.Stats{Connected: none, Unreachable: errors.New("refused")}, 0, true},
		"a broker has responded": {sink.Stats{Connected: none, LastAnswer: time.Now()}, 0, false},
		"a sink without servers": {sink.Stats{}, 0, false},
		"a sink without times":   {sink.Stats{Connected: []string{"k1:9092"}}, 0, false},
		"it counts as an outage": {sink.Stats{Connected: none, Unreachable: errors.New("refused")}, 2 * patience, false},
	} {
		st := &status.Status{StartedAt: time.Now().Add(-c.running)}
		if got := awaitsBrokers(patience, st, c.sink); got != c.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}
