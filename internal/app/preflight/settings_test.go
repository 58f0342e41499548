package preflight_test

import (
	"context"
	"testing"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/internal/app/preflight"
	"outbox-relay/internal/testkit/sandbox"
)

//tier:long
func TestSettingsThatDoNotSuit(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{Args: []string{
		"--binlog-format=MIXED", "--binlog-row-image=MINIMAL", "--binlog-row-metadata=MINIMAL", "--gtid-mode=OFF", "--enforce-gtid-consistency=WARN",
		"--binlog-expire-logs-seconds=7200", "--log-replica-updates=OFF", "--binlog-ignore-db=app", "--lower-case-table-names=0",
	}})
	exec(t, m, "CREATE DATABASE app", "CREATE TABLE app.o "+outboxColumns)
	o := options(t)
	o.Addresses = []string{m.Addr()}
	o.ReadCheckpoint = stored(&checkpoint.Checkpoint{Name: "test", GTIDSet: new(gtid.Set), Tables: []string{"app.o"}, Time: time.Now().Add(-90 * time.Minute)}, nil)
	r := run(t, o)
	expect(t, r, "source", "binlog_format", preflight.Failed, "MIXED", "SET PERSIST binlog_format = 'ROW';")
	expect(t, r, "source", "binlog_row_image", preflight.Warning, "MINIMAL: the binlog omits the columns",
		"SET PERSIST binlog_row_image = 'FULL';")
	expect(t, r, "source", "binlog_row_metadata", preflight.OK, "MINIMAL: the binlog does not include column names")
	expect(t, r, "source", "gtid_mode", preflight.Failed, "OFF", "SET PERSIST gtid_mode = ON_PERMISSIVE;", "SET PERSIST gtid_mode = ON;")
	expect(t, r, "source", "enforce_gtid_consistency", preflight.Failed, "WARN", "SET PERSIST enforce_gtid_consistency = ON;")
	expect(t, r, "source", "binlog retention", preflight.Warning, "2 hours", "SET PERSIST binlog_expire_logs_seconds = 259200;")
	expect(t, r, "source", "checkpoint age", preflight.Warning, "is 90 minutes old and binlogs are kept for 2 hours")
	expect(t, r, "source", "log_replica_updates", preflight.Warning, "OFF")
	expect(t, r, "source", "binlog filter", preflight.Failed, "leaves database app out of its binlog")
	expect(t, r, "source", "table app.o", preflight.OK)

	o.Login.FilePositions = true
	expect(t, run(t, o), "source", "gtid_mode", preflight.Warning, "a failover of MySQL halts", "gtid_mode=ON")
}

//tier:long
func TestAServerWithoutBinlog(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{Args: []string{"--skip-log-bin", "--lower-case-table-names=0"}})
	o := options(t)
	o.Addresses = []string{m.Addr()}
	expect(t, run(t, o), "source", "log_bin", preflight.Failed, "OFF: the server writes no binlog",
		"start the server with --log-bin")
}

//tier:slow
func TestCheckWarnsOfAResetThatOnlyTheFileNumbersShow(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{})
	const flush = "FLUSH BINARY LOGS"
	exec(t, m, m.ResetSQL(), flush, flush, "CREATE DATABASE app", flush)
	sandbox.Require(t, m.PurgeAllBut(t.Context(), 1))
	var uuid string
	sandbox.Require(t, m.DB(t, "").QueryRow("SELECT @@server_uuid").Scan(&uuid))
	read, err := gtid.ParseSet(uuid + ":1")
	sandbox.Require(t, err)
	o := options(t)
	o.Addresses, o.ReadCheckpoint = []string{m.Addr()}, stored(&checkpoint.Checkpoint{
		Name: "test", GTIDSet: read, SourceUUID: uuid, BinlogFile: "binlog.000003", BinlogPosition: 300, Time: time.Now(),
		Last: &checkpoint.Last{GTID: uuid + ":1", CommitMicros: time.Now().UnixMicro()},
	}, nil)
	absent(t, run(t, o), "source", "binlog reset")
	exec(t, m, m.ResetSQL(), "SET GLOBAL gtid_purged = '"+uuid+":1'")
	expect(t, run(t, o), "source", "binlog reset", preflight.Warning, "will record a possible loss", "was reset")
}

//tier:slow
func TestCheckWarnsOfARestoreInTheBinlogOfAReplica(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{})
	const primary = "3e11fa47-71ca-11e1-9e33-c80aa9429562"
	exec(t, m, m.ResetSQL(), "SET GLOBAL gtid_purged = '"+primary+":1-5'",
		"CHANGE REPLICATION SOURCE TO SOURCE_HOST='127.0.0.1'") // never started
	read, err := gtid.ParseSet(primary + ":1-5")
	sandbox.Require(t, err)
	o := options(t)
	o.Addresses = []string{m.Addr()}
	o.ReadCheckpoint = stored(&checkpoint.Checkpoint{Name: "test", GTIDSet: read, SourceUUID: primary}, nil)
	absent(t, run(t, o), "source", "own transactions")
	exec(t, m, "CREATE DATABASE app")
	expect(t, run(t, o), "source", "own transactions", preflight.Warning, "rows again", "sql_log_bin=0")
}

//tier:long
func TestCheckSaysHowToMoveToAMariaDBWithTheSameServerID(t *testing.T) {
	t.Parallel()
	server := sandbox.MariaDB10.Options()
	server.Args = []string{"--server-id=1"}
	m := sandbox.RunMySQL(t, server)
	exec(t, m, "CREATE DATABASE app")
	read, err := gtid.ParseSet("0-1-1000")
	sandbox.Require(t, err)
	o := options(t)
	o.Addresses = []string{m.Addr()}
	o.ReadCheckpoint = stored(&checkpoint.Checkpoint{Name: "test", GTIDSet: read, SourceUUID: "0-1"}, nil)
	expect(t, run(t, o), "source", "position", preflight.Failed, "same server_id", "checkpoint set <position>",
		"point source.address at")
}

//tier:long
func TestPositionsOnTheServer(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{})
	exec(t, m, "CREATE DATABASE app", "CREATE TABLE app.o "+outboxColumns, "FLUSH BINARY LOGS", "INSERT INTO app.o (event_type) VALUES ('x')",
		"PURGE BINARY LOGS BEFORE NOW() + INTERVAL 1 DAY", "INSERT INTO app.o (event_type) VALUES ('y')")
	var executed, uuid string
	if err := m.DB(t, "").QueryRow("SELECT @@global.gtid_executed, @@server_uuid").Scan(&executed, &uuid); err != nil {
		t.Fatal(err)
	}
	var dir string
	at := func(set, start string) *preflight.Report {
		o := options(t)
		o.Addresses, o.Start, o.Login.BinlogDir = []string{m.Addr()}, start, dir
		if set != "" {
			s, err := gtid.ParseSet(set)
			if err != nil {
				t.Fatal(err)
			}
			o.ReadCheckpoint = stored(&checkpoint.Checkpoint{Name: "test", GTIDSet: s, Tables: []string{"app.o"}, Time: time.Now()}, nil)
		}
		return run(t, o)
	}
	expect(t, at(executed, ""), "source", "position", preflight.OK, "0 transactions behind")
	expect(t, at(uuid+":1-3", ""), "source", "position", preflight.OK,
		"1 transaction behind the server, and it is in its binlogs")
	expect(t, at(uuid+":1", ""), "source", "position", preflight.Failed, "has purged ", uuid+":2",
		"has waiting rows, even if it has halted", "source.on_gap to snapshot")
	expect(t, at(uuid+":1-1000", ""), "source", "position", preflight.Failed, "is missing ", uuid, "-1000",
		"point source.address at")
	expect(t, at("", uuid+":1"), "source", "source.start", preflight.Failed, "has purged ", "source.binlog_dir",
		"source.start to snapshot")
	expect(t, at("", "1h"), "source", "source.start", preflight.Failed, "reaches back", "source.binlog_dir")
	expect(t, at("", executed), "source", "source.start", preflight.OK)
	absent(t, at("", "earliest"), "source", "source.start")
	dir = t.TempDir()
	expect(t, at("", uuid+":1"), "source", "source.start", preflight.Failed, "there is no binlog",
		"source.start to snapshot")

	db := m.DB(t, "app")
	conn, err := db.Conn(context.Background())
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range []string{"DO GET_LOCK('outbox-relay/test', 0)", "XA START 'a'", "INSERT INTO o (event_type) VALUES ('xa')", "XA END 'a'", "XA PREPARE 'a'"} {
		if _, err := conn.ExecContext(context.Background(), s); err != nil {
			t.Fatal(err)
		}
	}
	r := at("", "latest")
	expect(t, r, "source", "prepared XA", preflight.Warning, "1 XA branches are prepared", "XA RECOVER CONVERT XID;")
	expect(t, r, "source", "XA_RECOVER_ADMIN", preflight.OK, "granted")
	absent(t, at(executed, "latest"), "source", "XA_RECOVER_ADMIN") // nothing asks for it once there is a checkpoint
	expect(t, r, "source", "activity lock", preflight.OK, "a relay called test is active")
}
