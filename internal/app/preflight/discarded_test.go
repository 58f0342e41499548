package preflight

import (
	"context"
	"encoding/json"
	"testing"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/table/rulehistory"
)

func TestATopicWhoseRowsWereDiscardedGetsNoWarning(t *testing.T) {
	t.Parallel()
	history := &rulehistory.Options{
		Rules:     rulehistory.Rules{{Table: "shop.outbox", Settings: []byte("{}")}},
		Snapshots: func(string, bool) bool { return false },
		Contents:  func(context.Context, []string) map[string]rulehistory.Content { return nil },
		Audited:   func(json.RawMessage) time.Time { return time.Time{} },
	}
	discarded := &checkpoint.Checkpoint{
		GTIDSet: new(gtid.Set), TopicSkips: []checkpoint.TopicSkip{{Topic: "junk", Through: new(gtid.Set)}},
	}
	discarded.RuleHistory, discarded.TopicSkips = history.Continue(t.Context(), discarded, time.Now()), nil
	stalledAgain := *discarded
	stalledAgain.Stalled = &checkpoint.Stalled{Waiting: []checkpoint.WaitingTopics{{Topics: []string{"junk"}}}}

	for name, c := range map[string]struct {
		stored *checkpoint.Checkpoint
		topic  string
		want   State
	}{
		"the discarded topic":    {discarded, "junk", OK},
		"another topic":          {discarded, "orders", Warning},
		"new rows are waiting":   {&stalledAgain, "junk", Warning},
		"nothing was discarded":  {&checkpoint.Checkpoint{}, "junk", Warning},
		"before the first start": {nil, "junk", Failed},
	} {
		k := &cluster{plan: &plan{stored: c.stored}}
		k.hiddenTopic(c.topic)
		if len(k.items) != 1 || k.items[0].State != c.want || len(k.items[0].MissingACLs) != 1 {
			t.Errorf("%s: got %+v, want one item in state %s with its ACL", name, k.items, c.want)
		}
	}
}
