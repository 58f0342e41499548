package publisher

import (
	"testing"
	"time"
)

func TestPacerFollowsTheAcknowledgedRate(t *testing.T) {
	t.Parallel()
	const timeout, record = time.Minute, 1000
	p := newPacer(timeout)
	now := time.Unix(0, 0)
	// Accepted records cannot be taken back, so a collapse of the rate costs one transaction and a new publisher.
	for _, phase := range []struct{ rate, aborts int64 }{{100 << 10, 0}, {10 << 20, 0}, {4 << 20, 0}, {20 << 10, 1}} {
		rate, aborts := phase.rate, int64(0)
		for range 600 {
			if time.Duration(p.pending/rate)*time.Second > timeout {
				p, aborts = newPacer(timeout), aborts+1
			}
			now = now.Add(time.Second)
			p.addAcked(now, int(min(rate, p.pending)))
			for p.admits(record) {
				p.pending += record
			}
		}
		if aborts != phase.aborts {
			t.Errorf("at %d bytes/s, %d transactions time out, want %d", rate, aborts, phase.aborts)
		}
		if backlog := time.Duration(p.pending/rate) * time.Second; backlog < timeout/10 || backlog > timeout/3 {
			t.Errorf("at %d bytes/s the unacknowledged records take %s to send", rate, backlog)
		}
	}
	if idle := newPacer(timeout); !idle.admits(1 << 30) {
		t.Error("a single large record does not fit")
	}
}
