package verify

import (
	"testing"
	"time"

	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/table/rulehistory"
)

func TestWhichRowsWereDeletedBeforeASnapshot(t *testing.T) {
	t.Parallel()
	const snapshot, earlier, later = 5000, 4000, 6000 // commit times
	for name, c := range map[string]struct {
		coverage rulehistory.Coverage
		millis   int64
		change   func(*entry, *loss.Loss)
		want     bool
	}{
		"before the snapshot":                {coverage: rulehistory.BeforeSnapshot, millis: earlier, want: true},
		"the server's clock is ahead":        {coverage: rulehistory.BeforeSnapshot, millis: later, want: true},
		"the snapshot has a condition":       {coverage: rulehistory.BeforeStart, millis: earlier, want: true},
		"a catch-up has moved the start":     {coverage: rulehistory.Recorded, millis: snapshot, want: true},
		"after the snapshot":                 {coverage: rulehistory.Recorded, millis: later},
		"before the rule returned as latest": {coverage: rulehistory.BeforeStart, millis: later},
		"the table still has the row": {
			millis: earlier, change: func(e *entry, _ *loss.Loss) { e.joined |= isPairedWithInsert },
		},
		"the rules ignore the row": {millis: earlier, change: func(e *entry, _ *loss.Loss) { e.routing |= matchesNoRule }},
		"another kind of loss":     {millis: earlier, change: func(_ *entry, l *loss.Loss) { l.Reason = loss.Purged }},
	} {
		e := entry{kind: kindBinlogRow, historyCoverage: c.coverage, commitMillis: c.millis}
		l := loss.Loss{Reason: loss.BeforeSnapshot, To: time.UnixMilli(snapshot)}
		if c.change != nil {
			c.change(&e, &l)
		}
		if got := (&runParams{request: Request{Loss: &l}}).wasDeletedBeforeSnapshot(&e); got != c.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}
