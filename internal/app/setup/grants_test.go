package setup

import (
	"slices"
	"testing"

	"outbox-relay/config"
	"outbox-relay/internal/app/preflight"
)

func TestGrantsLetAPollerTellItsServersApart(t *testing.T) {
	t.Parallel()
	has := func(grants []preflight.Grant, privilege string) bool {
		return slices.ContainsFunc(grants, func(g preflight.Grant) bool { return g.Privileges == privilege })
	}
	for _, addresses := range [][]string{{"db1:3306"}, {"db1:3306", "db2:3306"}} {
		cfg := &config.Config{Source: config.Source{Mode: config.ModePoll, Addresses: addresses}}
		mysql, mariaDB := has(SourceGrants(cfg), "REPLICATION CLIENT"), has(MariaDBGrants(cfg), "SLAVE MONITOR")
		if want := len(addresses) > 1; mysql != want || mariaDB != want {
			t.Errorf("%v: REPLICATION CLIENT is %t and SLAVE MONITOR is %t", addresses, mysql, mariaDB)
		}
	}
}
