package audit

import (
	"testing"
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
