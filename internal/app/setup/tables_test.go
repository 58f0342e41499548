package setup

import (
	"context"
	"errors"
	"net"
	"slices"
	"syscall"
	"testing"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/snapshot"
	"outbox-relay/internal/testkit/sandbox"
)

func TestSnapshotAndTableDiscoveryTryEveryIPOfAName(t *testing.T) {
	t.Parallel()
	m := sandbox.SharedMySQL(t)
	db := m.NewDatabase(t)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	err := m.Exec(ctx, "CREATE TABLE "+db+".o1 (id INT PRIMARY KEY)", "CREATE TABLE "+db+".keyless (id INT)")
	if err != nil {
		t.Fatal(err)
	}
	login := mysqlconn.Login{
		User:   "root",
		Lookup: func(context.Context, string) ([]string, error) { return []string{"192.0.2.1", "192.0.2.2"}, nil },
		Dial: func(ctx context.Context, network, address string) (net.Conn, error) {
			if address != "192.0.2.2:3306" {
				return nil, syscall.ECONNREFUSED
			}
			return new(net.Dialer).DialContext(ctx, network, m.Addr())
		},
	}
	cfg := &config.Config{Source: config.Source{Addresses: []string{"db.example:3306"}}}
	want := []string{db + ".o1"}
	if got, err := TablesNow(ctx, cfg, login, []string{db + ".o%"}); err != nil || !slices.Equal(got, want) {
		t.Errorf("discovery: got %q, %v", got, err)
	}
	if err := snapshotFaults(ctx, cfg, login, []string{db + ".keyless"}); !errors.As(err, new(ConfigError)) {
		t.Errorf("checking a table without a key: got %v", err)
	}
	r, err := snapshot.New(snapshot.Options{
		Login: login, Addresses: cfg.Source.Addresses, Tables: SnapshotTables(cfg, want),
		Progress: checkpoint.NewSnapshot(want, time.Now()), Position: new(gtid.Set),
	})
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	if _, err := r.Next(ctx); err != nil {
		t.Errorf("snapshot: %v", err)
	}
}
