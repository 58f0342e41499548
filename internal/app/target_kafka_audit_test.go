package app

import (
	"testing"

	"outbox-relay/config"
)

func TestMovingARuleAheadOfAPatternChangesItsRoute(t *testing.T) {
	t.Parallel()
	route := func(names ...string) string {
		var cfg config.Config
		for _, name := range names {
			cfg.Tables = append(cfg.Tables, config.Table{Table: config.TableName{Schema: "a", Table: name}})
		}
		return auditFingerprints(&cfg)["a.outbox"].Route
	}
	for other, overlaps := range map[string]bool{"out%": true, "in%": false, "inbox": false} {
		if changed := route("outbox", other) != route(other, "outbox"); changed != overlaps {
			t.Errorf("swapping outbox and %s changes its route: %t", other, changed)
		}
	}
}
