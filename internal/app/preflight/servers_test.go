package preflight_test

import (
	"bytes"
	"context"
	"net"
	"testing"

	"outbox-relay/internal/app/preflight"
	"outbox-relay/internal/testkit/fakemysql"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/router"
)

// The oldest supported server has the older names of statements, columns and variables.
//
//tier:long
func TestCheckDoesNotPassAServerThatMissesRows(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{Version: "8.0.19", Args: []string{"--binlog-row-metadata=FULL"}})
	exec(t, m, "CREATE DATABASE app", "CREATE TABLE app.outbox "+outboxColumns,
		`CREATE USER "o'brien@x" IDENTIFIED BY 'relay'`, `GRANT SELECT ON app.outbox TO "o'brien@x"`,
		`GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO "o'brien@x"`)
	check := func(t *testing.T, table string, statements ...string) *preflight.Report {
		t.Helper()
		exec(t, m, statements...)
		o := options(t, router.Rule{Table: table, Topic: "t"})
		o.Addresses, o.Login = []string{m.Addr()}, login("o'brien@x")
		return run(t, o)
	}
	t.Run("misspelt table", func(t *testing.T) {
		expect(t, check(t, "app.outbx"), "source", "table app.outbx", preflight.Warning, "does not exist", "app.outbox")
		expect(t, check(t, "ap%.Outbox"), "source", "tables ap%.Outbox", preflight.Warning, "similar names: app.outbox")
	})
	t.Run("quote in the user name", func(t *testing.T) {
		const grant = "GRANT XA_RECOVER_ADMIN ON *.* TO 'o''brien@x'@'%';"
		expect(t, check(t, "app.outbox"), "source", "XA_RECOVER_ADMIN", preflight.Warning, grant)
		expect(t, check(t, "app.outbox", grant), "source", "XA_RECOVER_ADMIN", preflight.OK)
	})
	t.Run("retention", func(t *testing.T) {
		const name, remedy = "binlog retention", "SET PERSIST expire_logs_days = 3;"
		expect(t, check(t, "app.outbox", "SET GLOBAL binlog_expire_logs_seconds = 0"), "source", name, preflight.Unknown)
		expect(t, check(t, "app.outbox", "SET GLOBAL expire_logs_days = 1"), "source", name, preflight.Warning,
			"parameter group", remedy)
		expect(t, check(t, "app.outbox", remedy), "source", name, preflight.OK, "3 days")
	})
	t.Run("stopped and unordered replica", func(t *testing.T) {
		r := check(t, "app.outbox", "CHANGE MASTER TO MASTER_HOST='127.0.0.1'", // never started
			"SET GLOBAL slave_parallel_workers = 4, slave_parallel_type = 'LOGICAL_CLOCK'")
		expect(t, r, "source", "replication", preflight.Failed, "not running", "START SLAVE;")
		expect(t, r, "source", "replica_preserve_commit_order", preflight.Failed, "slave_preserve_commit_order = ON;")
	})
	t.Run("filter", func(t *testing.T) {
		r := check(t, "app.outbox", "CHANGE REPLICATION FILTER REPLICATE_REWRITE_DB = ((a, b), (app, copy))")
		expect(t, r, "source", "replication filter", preflight.Failed, "replicate-rewrite-db", "app.outbox")
	})
}

// A pending row that the next primary has dropped stays behind on the old one, where nothing looks for it.
func TestCheckInPollModeLooksAtEveryServer(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{NoBinlog: true})
	exec(t, m, "CREATE USER poller IDENTIFIED BY 'relay'", "SET GLOBAL read_only = ON",
		"CHANGE REPLICATION SOURCE TO SOURCE_HOST='127.0.0.1'", // never started
		"CHANGE REPLICATION FILTER REPLICATE_IGNORE_TABLE = (app.dropped)")
	check := func(table string, addresses ...string) *preflight.Report {
		o := options(t, router.Rule{Table: table, Topic: "t"})
		o.Login = login("poller")
		o.Addresses, o.Polling = addresses, func(context.Context) []preflight.Item { return nil }
		return run(t, o)
	}
	down := sandbox.ReserveAddr(t)
	const grant = "GRANT REPLICATION CLIENT ON *.* TO 'poller'@'%';"
	r := check("app.dropped", down, m.Addr())
	expect(t, r, "source "+m.Addr(), "REPLICATION CLIENT", preflight.Warning, "cannot detect", grant)
	exec(t, m, grant)
	r = check("app.dropped", down, m.Addr())
	absent(t, r, "source", "REPLICATION CLIENT")
	expect(t, r, "source "+m.Addr(), "replication filter", preflight.Failed, "drops rows of app.dropped", "pending")
	expect(t, r, "source "+down, "login", preflight.Warning, "if it becomes the primary")
	absent(t, r, "source", "log_bin")
	absent(t, check("app.kept", down, m.Addr()), "source", "replication filter")
	absent(t, check("app.dropped", down), "source", "login") // Polling reports it
}

// strictCluster answers GET_LOCK as Percona XtraDB Cluster does.
type strictCluster struct {
	net.Conn
	response bytes.Buffer
}

func (c *strictCluster) Write(p []byte) (int, error) {
	if !bytes.Contains(p, []byte("GET_LOCK")) {
		return c.Conn.Write(p)
	}
	c.response.Write(fakemysql.AppendPacket(nil, 1, []byte("\xff\x51\x04#HY000GET_LOCK is prohibited")))
	return len(p), nil
}

func (c *strictCluster) Read(p []byte) (int, error) {
	if c.response.Len() > 0 {
		return c.response.Read(p)
	}
	return c.Conn.Read(p)
}

func TestCheckFailsWhereTheLeaseCannotBeTaken(t *testing.T) {
	t.Parallel()
	o := options(t)
	o.Addresses = []string{sandbox.SharedMySQL(t).Addr()}
	o.Login.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
		c, err := new(net.Dialer).DialContext(ctx, network, address)
		return &strictCluster{Conn: c}, err
	}
	expect(t, run(t, o), "source", "activity lock", preflight.Failed, "1105", "pxc_strict_mode = PERMISSIVE;")
}

func TestPrefixedACLCoversTheTopicsOfEachPreset(t *testing.T) {
	t.Parallel()
	for _, preset := range []string{"", "debezium"} {
		acls := preflight.ACLs(options(t, router.Rule{Table: "shop.outbox", Preset: preset}), "")
		if len(acls) == 0 || acls[0].Name != "outbox.event." || !acls[0].Prefixed {
			t.Errorf("preset %q: got %+v, want the prefix outbox.event.", preset, acls)
		}
	}
}
