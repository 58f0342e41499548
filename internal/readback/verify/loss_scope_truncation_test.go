package verify

import (
	"testing"

	"outbox-relay/internal/table/rulehistory"
)

func TestATruncationRevivesNoRowThatWasLeftOut(t *testing.T) {
	j := bareRun(Request{}).newJoiner(t.Context())
	j.topics.list = []*topic{{name: "orders", Partitions: 1}, {name: "obsolete"}}

	for name, c := range map[string]struct {
		change   func(*entry)
		repaired bool
	}{
		"published":             {func(*entry) {}, true},
		"around the start":      {func(e *entry) { e.historyCoverage = rulehistory.AroundStart }, true},
		"skipped and corrected": {func(e *entry) { e.history = wasSkippedByOperator | mayHaveBeenRepaired }, true},
		"skipped":               {func(e *entry) { e.history = wasSkippedByOperator }, false},
		"too large":             {func(e *entry) { e.routing = isOversized }, false},
		"poison":                {func(e *entry) { e.routing = isPoison }, false},
		"marked as failed":      {func(e *entry) { e.state = isFailedOrSkipped }, false},
		"edited since":          {func(e *entry) { e.joined = wasEditedAfterPublish }, false},
		"before the start":      {func(e *entry) { e.historyCoverage = rulehistory.BeforeStart }, false},
		"before the snapshot":   {func(e *entry) { e.historyCoverage = rulehistory.BeforeSnapshot }, false},
		"before a move":         {func(e *entry) { e.historyCoverage = rulehistory.BeforeMove }, false},
		"of a deleted topic":    {func(e *entry) { e.topic = 1 }, false},
	} {
		e := &entry{kind: kindTableRow}
		c.change(e)
		scope := lossScope{isAbsentWithoutTruncation: j.isAbsentWithoutTruncation(e)}
		if _, counted := scope.decide(Missing, Missing); counted != c.repaired {
			t.Errorf("a row that is %s is repaired: %v", name, counted)
		}
	}
}
