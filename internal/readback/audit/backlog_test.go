package audit

import (
	"testing"
	"testing/synctest"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/readback/auditing"
)

func TestOnlyALongPassWaitsForTheRelayBeforeItReads(t *testing.T) {
	t.Parallel()
	for last, want := range map[string]bool{"5": false, "1100": false, "900000": true} {
		waited := false
		a := New(new(Options), nil, auditing.Hooks{Done: func(*gtid.Set, time.Time) bool {
			waited = true
			return true
		}})
		w := &tableWalk{isAutoIncrement: true, from: &cursor{After: "1000"}, last: last}
		p := &pass{Auditor: a, position: new(gtid.Set), executed: new(gtid.Set), walks: []*tableWalk{w}}
		if err := p.awaitLargeBacklog(t.Context()); err != nil || waited != want {
			t.Errorf("from id 1000 to %s: waited %t, %v", last, waited, err)
		}
	}
}

func TestAPassIsPacedOnlyWhileItIsOnSchedule(t *testing.T) {
	t.Parallel()
	const delay = time.Minute
	reading, comparison := (*pass).paceReading, (*pass).paceComparison
	for name, c := range map[string]struct {
		begin        func(*pass)
		age          time.Duration // of the pass's target
		isCatchingUp bool
		want         time.Duration
	}{
		"reading":                     {reading, 0, false, delay / 2},
		"reading after a slow start":  {reading, 20 * time.Second, false, 10 * time.Second},
		"reading while catching up":   {reading, 2 * delay, true, 0},
		"comparing":                   {comparison, delay, false, delay / 4},
		"comparing while catching up": {comparison, 2 * delay, true, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			a := New(&Options{Delay: delay}, nil, auditing.Hooks{})
			p := &pass{Auditor: a, began: began.Add(-c.age), isCatchingUp: c.isCatchingUp}
			for c.begin(p); p.pacer.Active(); {
				time.Sleep(time.Second)
			}
			if got := time.Since(began); got != c.want {
				t.Errorf("%s: paced for %v, want %v", name, got, c.want)
			}
		})
	}
}
