package app

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/config"
	"outbox-relay/internal/testkit/sandbox"
)

func TestAStartThatMayPassRowsIsAPossibleLoss(t *testing.T) {
	t.Parallel()
	m := sandbox.SharedMySQL(t)
	db := m.NewDatabase(t)
	names := []string{db + ".emptied", db + ".filled", db + ".unused"}
	for _, name := range names {
		sandbox.Require(t, m.Exec(t.Context(), "CREATE TABLE "+name+" (id SERIAL)"))
	}
	file := filepath.Join(t.TempDir(), "outbox-relay.yaml")
	sandbox.Require(t, os.WriteFile(file, []byte(`name: r
source: {address: "`+m.Addr()+`", user: root}
kafka: {brokers: ["127.0.0.1:1"]}
tables: [{table: "`+db+`.%", topic: t}]
`), 0o600))
	cfg, err := config.Load(config.Options{File: file})
	sandbox.Require(t, err)
	want := func(start string, purged bool, tables []string) {
		t.Helper()
		cfg.Source.Start = start
		l := omittedRows(t.Context(), cfg, purged)
		if (l == nil) != (tables == nil) || l != nil && !slices.Equal(slices.Sorted(slices.Values(l.Tables)), tables) {
			t.Errorf("%s, purged %t: the possible loss is %+v, want the tables %v", start, purged, l, tables)
		}
	}
	const purged = true
	want("latest", purged, nil)
	want("earliest", purged, nil)

	sandbox.Require(t, m.Exec(t.Context(),
		"INSERT INTO "+names[0]+" VALUES (1)", "DELETE FROM "+names[0], "INSERT INTO "+names[1]+" VALUES (1)"))
	used := names[:2]
	want("latest", purged, used)
	want("earliest", purged, used)
	want("earliest", !purged, nil) // the binlog is older than the tables
	want("snapshot", purged, nil)

	sandbox.Require(t, onSource(t.Context(), cfg, func(c *binlog.Conn, _ binlog.Login) error {
		reset := time.Now().Add(time.Hour)
		got, err := usedTables(t.Context(), c, names, reset)
		if !slices.Equal(got, used) {
			t.Errorf("the tables from before a reset are %v, want %v", got, used)
		}
		return err
	}))
}
