package main

import (
	"strings"
	"testing"

	"outbox-relay/internal/testkit/sandbox"
)

func TestTheSchemaCanBeAppliedTwice(t *testing.T) {
	t.Parallel()
	applySchemaTwice(t, sandbox.SharedMySQL(t))
}

//tier:long
func TestTheSchemaCanBeAppliedTwiceOnMariaDB(t *testing.T) {
	t.Parallel()
	applySchemaTwice(t, sandbox.RunMySQL(t, sandbox.MariaDB11.Options()))
}

func applySchemaTwice(t *testing.T, m *sandbox.MySQL) {
	t.Helper()
	s := newEmptySite(t)
	for _, minimal := range []string{"--minimal=false", "--minimal"} {
		db := m.NewDatabase(t)
		for _, table := range []string{"outbox_events", db + ".events"} {
			ddl := s.exits(0, "schema", minimal, "--table", table)
			mysqlExec(t, m, "USE "+db, ddl, "INSERT INTO "+table+
				" (aggregate_type, aggregate_id, event_type, payload, idempotency_key) VALUES ('a', 'b', 'c', '{}', 'd')", ddl)
			if rows := query(t, m, "SELECT COUNT(*) FROM "+db+"."+strings.TrimPrefix(table, db+".")); rows != "1" {
				t.Errorf("schema %s leaves %s rows", minimal, rows)
			}
		}
	}
}
