package main

import (
	"fmt"
	"strings"
	"testing"

	"outbox-relay/internal/testkit/sandbox"
)

// The server decides: check must fail exactly if an INSERT without the column halts the relay.
//
//tier:long
func TestCheckForeseesTheHaltOfAPartialRowImage(t *testing.T) {
	t.Parallel()
	for _, flavor := range []sandbox.Flavor{"", sandbox.MariaDB11} {
		t.Run(string(flavor), func(t *testing.T) {
			t.Parallel()
			m := sandbox.RunMySQL(t, flavor.Options())
			for _, c := range []struct{ image, column string }{
				{"MINIMAL", "JSON"},
				{"MINIMAL", "VARCHAR(9) NOT NULL DEFAULT ''"},
				{"MINIMAL", "DATETIME(6) NOT NULL DEFAULT CURRENT_TIMESTAMP(6)"},
				{"MINIMAL", "CHAR(36) NOT NULL DEFAULT (UUID())"},
				{"MINIMAL", "INT AS (n + 1) STORED"},
				{"NOBLOB", "TEXT"},
				{"NOBLOB", "JSON"},
				{"NOBLOB", "VARCHAR(9)"},
			} {
				if fails, halts := tryRowImage(t, m, c.image, c.column); fails != halts {
					t.Errorf("%v: check fails: %t, the relay halts: %t", c, fails, halts)
				}
			}
		})
	}
}

func tryRowImage(t *testing.T, m *sandbox.MySQL, image, column string) (fails, halts bool) {
	t.Helper()
	k, table := sandbox.SharedKafka(t), m.NewDatabase(t)+".o"
	mysqlExec(t, m, "SET GLOBAL binlog_row_image = "+image,
		"CREATE TABLE "+table+" (id SERIAL PRIMARY KEY, n INT NOT NULL, c "+column+")")
	s := newSite(t, fmt.Sprintf(`source: {address: %q, user: root, start: latest}
kafka: {brokers: %q}
tables: [{table: %s, preset: none, topic: %s, key: "{id}", value: "{n}", headers: [{name: c, value: "{c}"}]}]
`, m.Addr(), k.Addrs()[0], table, k.NewTopic(t, 1, nil)))

	fails = s.start("check").wait() == 1
	s.exits(0, "run", "--until-caught-up")
	s.exits(0, "check") // a relay with a checkpoint passes

	mysqlExec(t, m, "INSERT INTO "+table+" (n) VALUES (1)")
	run := s.start("run", "--until-caught-up")
	return fails, run.wait() != 0 && strings.Contains(run.err.String(), "missing_column")
}
