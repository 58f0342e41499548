package start

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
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
		l := omittedRows(t.Context(), cfg, setup.NamesOf(cfg), "rows", purged)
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
	if cfg.Source.Start = "snapshot"; (Reviewer{Config: cfg}).Omitted(t.Context()) != nil {
		t.Error("a snapshot is a possible loss")
	}
	counted := db + ".counted" // as an emptied table looks after a restart
	sandbox.Require(t, m.Exec(t.Context(), "CREATE TABLE "+counted+" (id SERIAL) AUTO_INCREMENT = 2"))
	keyed := db + ".keyed" // and one without a counter
	sandbox.Require(t, m.Exec(t.Context(), "CREATE TABLE "+keyed+" (id BINARY(16) PRIMARY KEY)"))
	want("latest", purged, used)

	sandbox.Require(t, setup.OnSource(t.Context(), cfg, func(c *binlog.Conn) error {
		reset := time.Now().Add(time.Hour)
		got, err := usedTables(t.Context(), c, append(names, counted, keyed), reset, 0)
		if want := []string{names[0], names[1], counted, keyed}; !slices.Equal(got, want) {
			t.Errorf("the tables from before a reset and a restart are %v, want %v", got, want)
		}
		return err
	}))

	hole := db + ".hole" // it keeps neither rows nor the time of a write
	sandbox.Require(t, m.Exec(t.Context(),
		"CREATE TABLE "+hole+" (id INT) ENGINE = BLACKHOLE", "INSERT INTO "+hole+" VALUES (1)"))
	want("latest", purged, []string{names[0], names[1], hole})
}
