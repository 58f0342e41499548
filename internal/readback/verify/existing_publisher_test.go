package verify

import (
	"testing"

	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/table/rulehistory"
)

// The topic has no record of another sender, which may have used another topic.
func TestAPendingRowFromBeforeTheStartIsNeverRepairable(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		row     entry
		pending bool
		excused bool
	}{
		"before the start":     {entry{historyCoverage: rulehistory.BeforeStart}, true, true},
		"around the start":     {entry{historyCoverage: rulehistory.AroundStart}, true, true},
		"waiting at the start": {entry{history: mayPredateRelay}, true, true},
		"after the start":      {entry{}, true, false},
		"named by the operator": {entry{history: mayPredateRelay, historyCoverage: rulehistory.BeforeStart},
			false, false},
	} {
		for _, losses := range []loss.List{nil, {{Reason: loss.Purged}}} {
			j := bareRun(Request{Strict: true, OnlyUnmarked: c.pending}).newJoiner(t.Context())
			j.losses = losses
			for _, status := range []Status{Missing, Different} {
				if got, _ := j.applyHistory(&c.row, status, ""); (got == BeforeStart) != c.excused {
					t.Errorf("%s, %s, with %d losses: got %s", name, status, len(losses), got)
				}
			}
		}
	}
}

func TestWhenATableIsBelievedThatCallsARowSent(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		row      facts
		status   Status
		otherIDs []idFacts
		want     leftoverAction
	}{
		"an old row": {facts{state: looksAlreadySent, history: mayPredateRelay},
			Missing, nil, actionKeepSent},
		"an old row without the mark":   {facts{history: mayPredateRelay}, Missing, nil, actionReport},
		"a new row that has expired":    {facts{state: looksAlreadySent}, Expired, nil, actionKeepSent},
		"a new row without an id":       {facts{state: looksAlreadySent}, Delivered, nil, actionKeepSent},
		"a new row beside a worker":     {facts{state: looksAlreadySent, ids: hasID}, Missing, []idFacts{0}, actionKeepSent},
		"a new row that is surely lost": {facts{state: looksAlreadySent, ids: hasID}, Missing, nil, actionReport},
	} {
		r := bareRun(Request{}).newJoiner(t.Context())
		r.topics.add("t", &topic{otherPublisherIDs: c.otherIDs})
		c.row.state |= isUnmarked
		if got := r.leftoverFactsOf(&entry{facts: c.row}, c.status).decide(true); got != c.want {
			t.Errorf("%s: got fate %d, want %d", name, got, c.want)
		}
	}
}
