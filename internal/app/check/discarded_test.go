package check

import (
	"context"
	"encoding/json"
	"testing"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/problem/checks"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/table/rulehistory"
)

func TestDiscardedRowsAreNotReportedAsLeftovers(t *testing.T) {
	t.Parallel()
	const table, running, recent = "shop.outbox", 24 * time.Hour, time.Hour
	discardedAt := time.Now().Add(-recent / 2)
	skipTopic := func(c *checkpoint.Checkpoint) {
		c.TopicSkips = []checkpoint.TopicSkip{{Topic: "junk", Through: new(gtid.Set)}}
	}
	skipRowOf := func(table string) func(*checkpoint.Checkpoint) {
		return func(c *checkpoint.Checkpoint) { c.Skips = []checkpoint.Skip{{Position: "a:1#0", Table: table}} }
	}
	permit := func(c *checkpoint.Checkpoint) {
		p := rulehistory.Permit{Transactions: new(gtid.Set), At: discardedAt.UnixMilli()}
		c.RuleHistory = rulehistory.WithPermit(c.RuleHistory, p)
	}
	discardedLetter := false
	deadLetter := func(*checkpoint.Checkpoint) { discardedLetter = true }

	for name, c := range map[string]struct {
		discard      func(*checkpoint.Checkpoint)
		oldest       time.Duration // the age of the oldest pending row
		swept, warns bool
	}{
		"the rows of a topic":           {skipTopic, recent, true, false},
		"one row":                       {skipRowOf(table), recent, true, false},
		"all bad rows":                  {permit, recent, true, false},
		"a dead letter":                 {deadLetter, recent / 4, true, false},
		"a dead letter and an old row":  {deadLetter, 2 * running, true, true},
		"a dead letter, no sweeper":     {deadLetter, recent, false, true},
		"nothing was discarded":         {func(*checkpoint.Checkpoint) {}, recent, true, true},
		"a row of another table":        {skipRowOf("shop.other"), recent, true, true},
		"a row predates the relay":      {skipTopic, 2 * running, true, true},
		"a row is newer than the skip":  {skipTopic, recent / 4, true, true},
		"a row is newer than a repair":  {permit, recent / 4, true, true},
		"no sweeper compares the table": {skipTopic, recent, false, true},
		"the cleanup has not run yet": {
			func(c *checkpoint.Checkpoint) { skipTopic(c); c.Marking = nil }, recent, true, true,
		},
	} {
		history := &rulehistory.Options{
			Rules:     rulehistory.Rules{{Table: table, Settings: []byte("{}")}},
			Snapshots: func(string, bool) bool { return false },
			Contents:  func(context.Context, []string) map[string]rulehistory.Content { return nil },
			Audited:   func(json.RawMessage) time.Time { return time.Time{} },
		}
		stored := &checkpoint.Checkpoint{GTIDSet: new(gtid.Set), Marking: []byte("{}")}
		stored.RuleHistory = history.Continue(t.Context(), stored, time.Now().Add(-running))
		stored.Tables, stored.Time = []string{table}, discardedAt
		discardedLetter = false
		c.discard(stored)
		stored.RuleHistory = history.Continue(t.Context(), stored, discardedAt)

		rules := outbox.Rules{{
			Table:  catalog.TableName{Schema: "shop", Name: "outbox"},
			Policy: outbox.Policy{Action: outbox.Delete, Swept: c.swept},
		}}
		pendingFor := func(least time.Duration) []checks.Result {
			if c.oldest < least {
				return nil
			}
			return []checks.Result{checks.New(checks.Warning, "old rows of", table, "")}
		}
		letters := func() bool { return discardedLetter }
		if warns := len(withoutDiscarded(pendingFor, letters, rules, stored)) > 0; warns != c.warns {
			t.Errorf("%s: check warns: %t, want %t", name, warns, c.warns)
		}
	}
}
