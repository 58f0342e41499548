package check

import (
	"strings"
	"testing"

	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/problem/rowlist"
	"outbox-relay/router"
)

func TestThePrintedWatchLeavesOutTheTopicsOfOtherTeams(t *testing.T) {
	t.Parallel()
	table := router.TableName{Schema: "shop", Name: "outbox"}
	for _, c := range []struct{ template, recent, want string }{
		{"{topic}", "orders bills", "bills,orders"},
		{"{topic}", "", "*"},
		{"shop.{kind}", "shop.orders", "shop.*"},
	} {
		uses := []router.TopicUse{
			{Table: table, Template: c.template},
			{Table: router.TableName{Schema: "shop", Name: "other"}, Topic: "other"},
		}
		got := topicsToWatch(uses, table, func(router.TopicUse) []string { return strings.Fields(c.recent) })
		if strings.Join(got, ",") != c.want {
			t.Errorf("%+v: watches %q", c, got)
		}
	}
}

func TestWhenMarkedRowsMayStillBeNeeded(t *testing.T) {
	ended := &checkpoint.Checkpoint{Tables: []string{"a.o"}}
	other := &checkpoint.Checkpoint{Tables: []string{"a.other"}}
	skipped := &checkpoint.Checkpoint{Tables: ended.Tables, Skipped: rowlist.List{{Table: "a.o"}}}
	reading := &checkpoint.Checkpoint{
		Tables: ended.Tables, Snapshot: &checkpoint.Snapshot{Tables: []checkpoint.SnapshotTable{{Table: "a.o"}}},
	}

	for name, c := range map[string]struct {
		start, from string
		stored      *checkpoint.Checkpoint
		want        bool
	}{
		"no snapshot":              {},
		"before the first start":   {start: "snapshot", want: true},
		"an unreadable checkpoint": {from: "snapshot", want: true},
		"skipped rows":             {stored: skipped, want: true},
		"an added table":           {from: "snapshot", stored: other, want: true},
		"during the snapshot":      {stored: reading, want: true},
		"after the snapshot":       {start: "snapshot", from: "snapshot", stored: ended},
	} {
		cfg := &config.Config{Tables: []config.Table{{Table: config.TableName{Schema: "a", Table: "o"}, From: c.from}}}
		cfg.Source.Start = c.start
		if got := mayNeedMarkedRows(cfg, router.TableName{Schema: "a", Name: "o"}, c.stored); got != c.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}
