package check

import (
	"testing"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/app/preflight"
	"outbox-relay/internal/problem/checks"
	"outbox-relay/internal/table/rowtopics"
	"outbox-relay/router"
)

func TestWhichRowsASnapshotHasYetToPublish(t *testing.T) {
	t.Parallel()
	const table = "app.o"
	watching := func(table string, s *checkpoint.Snapshot) *checkpoint.Checkpoint {
		return &checkpoint.Checkpoint{Tables: []string{table}, Snapshot: s}
	}
	own, other := []checkpoint.SnapshotTable{{Table: table}}, []checkpoint.SnapshotTable{{Table: "app.other"}}

	for name, c := range map[string]struct {
		start, from, where string
		stored             *checkpoint.Checkpoint
		want               string
	}{
		"a first snapshot":           {start: "snapshot", want: "TRUE"},
		"a restricted snapshot":      {start: "snapshot", where: "sent = 0", want: "sent = 0"},
		"a first start at latest":    {start: "latest", want: "FALSE"},
		"a first start ignores from": {start: "latest", from: "snapshot", want: "FALSE"},
		"a later start":              {start: "snapshot", from: "snapshot", stored: watching(table, nil)},
		"added with a snapshot":      {from: "snapshot", stored: watching("app.other", nil), want: "TRUE"},
		"added at latest":            {start: "snapshot", from: "latest", stored: watching("app.other", nil)},
		"inside its snapshot":        {stored: watching(table, &checkpoint.Snapshot{Tables: own}), want: "TRUE"},
		"inside another's snapshot":  {stored: watching(table, &checkpoint.Snapshot{Tables: other, Done: own})},
		"after its snapshot":         {stored: watching(table, &checkpoint.Snapshot{Done: own, Ended: new(gtid.Set)})},
	} {
		rule := config.Table{
			Table: config.TableName{Schema: "app", Table: "o"}, From: c.from, Snapshot: config.Snapshot{Where: c.where},
		}
		cfg := &config.Config{Source: config.Source{Start: c.start}, Tables: []config.Table{rule}}
		if got := snapshotCondition(cfg, router.TableName{Schema: "app", Name: "o"}, c.stored); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestAnUnusableTopicFailsOnlyIfItsRowsAreDue(t *testing.T) {
	t.Parallel()
	const missing, denied, none = checks.TopicExists, checks.TopicWritable, ""
	type rows = []rowtopics.Row
	due, old := rowtopics.Row{Topic: "t", Selected: true}, rowtopics.Row{Topic: "t"}
	halts, skips := &router.Poison{Table: "app.o"}, &router.Poison{Table: "app.o", Rule: 1}
	cfg := &config.Config{Tables: []config.Table{
		{Poison: config.Poison{Policy: config.PolicyHalt}}, {Poison: config.Poison{Policy: config.PolicySkip}},
	}}

	running := &checkpoint.Checkpoint{}
	skipped := &checkpoint.Checkpoint{TopicSkips: []checkpoint.TopicSkip{{Topic: "t", Snapshot: true}}}
	stalled := &checkpoint.Checkpoint{
		Stalled: &checkpoint.Stalled{Waiting: []checkpoint.WaitingTopics{{Topics: []string{"t"}}}},
	}

	for name, c := range map[string]struct {
		warning string // the check that has warned of the topic
		rows    rows
		stored  *checkpoint.Checkpoint
		want    preflight.State
	}{
		"missing and due":             {missing, rows{due, old}, nil, preflight.Failed},
		"missing and due later":       {missing, rows{old, due}, running, preflight.Failed},
		"missing at the first start":  {missing, rows{old}, nil, preflight.Warning},
		"missing for old rows":        {missing, rows{old}, running, none},
		"missing for another rule":    {missing, rows{{Topic: "other", Selected: true}}, nil, none},
		"missing and stalled":         {missing, nil, stalled, preflight.Warning},
		"missing and skipped":         {missing, rows{due}, skipped, preflight.Warning},
		"denied and due":              {denied, rows{due}, running, preflight.Failed},
		"denied for old rows":         {denied, rows{old}, running, preflight.Warning},
		"usable":                      {none, rows{due}, nil, none},
		"ignored":                     {none, rows{{Selected: true}}, nil, none},
		"invalid and due":             {none, rows{{Poison: halts, Selected: true}, {Poison: halts}}, nil, preflight.Failed},
		"invalid, but does not halt":  {none, rows{{Poison: skips, Selected: true}}, running, preflight.Warning},
		"invalid at the first start":  {none, rows{{Poison: halts}}, nil, preflight.Warning},
		"invalid, but not read again": {none, rows{{Poison: halts}}, running, none},
	} {
		s := topicSample{due: map[string]bool{}, invalid: map[string]preflight.Item{}}
		for _, row := range c.rows {
			s.add(cfg, row, c.stored == nil)
		}
		var items []preflight.Item
		if c.warning != none {
			items = append(items, areaKafka.item(checks.New(checks.Warning, c.warning, "t", "")))
		}

		var got preflight.State
		for _, item := range withRowTopics(items, s, c.stored) {
			got += item.State
		}
		if got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
