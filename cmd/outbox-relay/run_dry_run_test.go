package main

import (
	"strings"
	"testing"

	"outbox-relay/internal/testkit/sandbox"
)

func TestAPollingDryRunTakesTheProductionRule(t *testing.T) {
	t.Parallel()
	const delayed = ", after_publish: {action: delete, retention: 24h}"
	for name, c := range map[string]struct {
		rule    string
		full    bool
		realRun int // its exit code
	}{
		"no cleanup":     {realRun: exitSource},
		"action none":    {rule: ", after_publish: {action: none}", realRun: exitConfiguration},
		"delayed delete": {rule: delayed, realRun: exitConfiguration},
		"dead letters":   {rule: delayed + ", poison: {policy: dead_letter}", realRun: exitConfiguration},
		"full table":     {rule: delayed, full: true, realRun: exitConfiguration},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := sandbox.SharedMySQL(t)
			s := &printSite{table: m.NewDatabase(t) + ".outbox_events", store: "--set=source.mode=poll"}
			s.site = newSite(t, rules(m.Addr(), sandbox.ReserveAddr(t), s.table, c.rule))
			schema := s.exits(0, "schema", "--minimal")
			if c.full {
				schema = s.exits(0, "schema")
			}
			_, definition, _ := strings.Cut(schema, "CREATE TABLE")
			mysqlExec(t, m, "CREATE TABLE "+s.table+definition[strings.Index(definition, "("):])
			mysqlExec(t, m, "INSERT INTO "+s.table+" (aggregate_type, aggregate_id, event_type, payload, idempotency_key) "+
				"VALUES ('a', 'one', 'e', '{}', '1'), ('a', 'two', 'e', '{}', '2')")
			want := []string{"one", "two"}
			if c.full {
				mysqlExec(t, m, "UPDATE "+s.table+" SET status = 'PUBLISHED' WHERE aggregate_id = 'one'")
				want = want[1:]
			}

			s.catchUp("--dry-run", want...)
			s.catchUp("--dry-run", want...) // it has changed nothing
			s.exits(c.realRun, "run", "--until-caught-up", "--sink=stdout", s.store)
		})
	}
}
