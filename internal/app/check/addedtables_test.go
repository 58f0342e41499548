package check

import (
	"slices"
	"testing"

	"outbox-relay/checkpoint"
	"outbox-relay/config"
)

func TestWhichSnapshotsHoldUpOtherTables(t *testing.T) {
	t.Parallel()
	rules := []config.Table{
		{Table: config.TableName{Schema: "app", Table: "old"}},
		{Table: config.TableName{Schema: "app", Table: "large"}, From: "snapshot"},
		{Table: config.TableName{Schema: "app", Table: "late"}, From: "latest"},
	}
	watching := func(tables ...string) *checkpoint.Checkpoint { return &checkpoint.Checkpoint{Tables: tables} }

	for name, c := range map[string]struct {
		stored *checkpoint.Checkpoint
		source config.Source
		want   []string
	}{
		"a new rule":           {stored: watching("app.old"), want: []string{"app.large"}},
		"a first start":        {},
		"it was added earlier": {stored: watching("app.old", "app.large")},
		"no other table stays": {stored: watching("app.gone")},
		"polling":              {stored: watching("app.old"), source: config.Source{Mode: "poll"}},
	} {
		if got := snapshotsAhead(&config.Config{Source: c.source, Tables: rules}, c.stored); !slices.Equal(got, c.want) {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}
