package app

import (
	"slices"
	"testing"

	"outbox-relay/config"
)

func TestOnlyASnapshotOfTheSameServerTakesOverATable(t *testing.T) {
	t.Parallel()
	source := func(name, start, from string, addresses ...string) *config.Config {
		return &config.Config{
			Name: name, Source: config.Source{Addresses: addresses, Start: start},
			Tables: []config.Table{{Table: config.TableName{Schema: "app", Table: name}, From: from}},
		}
	}
	own := source("own", "snapshot", "", "db1:3306", "db2:3306")

	for name, c := range map[string]struct {
		other *config.Config
		want  []string
	}{
		"a new entry":                    {source("moved", "snapshot", "", "db1:3306"), []string{"app.moved"}},
		"a new entry, and the rule says": {source("moved", "snapshot", "snapshot", "db2:3306"), []string{"app.moved"}},
		"an entry with a checkpoint":     {source("moved", "", "snapshot", "db1:3306"), []string{"app.moved"}},
		"another shard":                  {source("moved", "snapshot", "snapshot", "db3:3306"), nil},
		"a start that ignores from":      {source("moved", "latest", "snapshot", "db1:3306"), nil},
		"a rule that omits old rows":     {source("moved", "snapshot", "latest", "db1:3306"), nil},
		"no snapshot":                    {source("moved", "", "", "db1:3306"), nil},
	} {
		if got := takenOver(own, []*config.Config{own, c.other}); !slices.Equal(got, c.want) {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}
