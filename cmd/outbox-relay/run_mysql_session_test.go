package main

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"outbox-relay/internal/testkit/sandbox"
)

// printingSite is a relay that prints the rows of its own table and keeps its checkpoint on the source.
type printingSite struct {
	*site
	m        *sandbox.MySQL
	database string
}

func newPrintingSite(t *testing.T, m *sandbox.MySQL, address string) printingSite {
	t.Helper()
	db := m.NewDatabase(t)
	mysqlExec(t, m, "CREATE TABLE "+db+".o "+outboxColumns, "GRANT ALL ON "+db+".* TO relay")
	return printingSite{newSite(t, rules(address, nothingListens, db+".o", "")), m, db}
}

func (s printingSite) insert(key string) {
	s.t.Helper()
	mysqlExec(s.t, s.m, "SET autocommit = 1, transaction_read_only = 0", "INSERT INTO "+s.database+
		".o (aggregate_type, aggregate_id, event_type, payload) VALUES ('a', '"+key+"', 'e', '{}')")
}

func (s printingSite) runArgs(more ...string) []string {
	return append([]string{
		"run", "--sink=stdout", "--set=checkpoint.store=mysql", "--set=checkpoint.table=" + s.database + ".cp",
		"--set=checkpoint.interval=1m", // saves happen at starts and stops only
	}, more...)
}

func (s printingSite) catchUp(more ...string) string {
	s.t.Helper()
	return s.exits(0, s.runArgs(append(more, "--until-caught-up")...)...)
}

//tier:long
func TestServerSettingsDoNotLoseRows(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{})
	// init_connect does not run for administrators.
	mysqlExec(t, m, "CREATE USER plain IDENTIFIED BY 'relay'",
		"GRANT SELECT, INSERT, UPDATE, DELETE, CREATE, REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO plain")
	const user = "--set=source.user=plain"
	for variable, value := range map[string]string{
		"autocommit":            "0",
		"completion_type":       "'RELEASE'",
		"sql_select_limit":      "0",
		"max_join_size":         "1",
		"transaction_read_only": "1",
		"sql_mode":              "'ANSI,NO_BACKSLASH_ESCAPES,PAD_CHAR_TO_FULL_LENGTH'",
		"init_connect":          "'SET character_set_results = utf16; START TRANSACTION READ ONLY'",
	} {
		t.Run(variable, func(t *testing.T) {
			s := newPrintingSite(t, m, m.Addr())
			s.insert("existing")
			mysqlExec(t, m, "SET GLOBAL "+variable+" = "+value)
			defer mysqlExec(t, m, "SET GLOBAL "+variable+" = DEFAULT")
			first := s.catchUp(user, "--set=source.start=snapshot")
			holds(t, first, []string{`"existing"`})
			if n := strings.Count(first, "snapshot connected"); n != 1 {
				t.Errorf("the snapshot connected %d times:\n%s", n, first)
			}
			s.insert("while stopped")
			holds(t, s.catchUp(user), []string{`"while stopped"`})
		})
	}
	t.Run("max_execution_time", func(t *testing.T) {
		active := newPrintingSite(t, m, m.Addr())
		standby := newSite(t, rules(m.Addr(), nothingListens, active.database+".o", ""))
		mysqlExec(t, m, "SET GLOBAL max_execution_time = 500")
		defer mysqlExec(t, m, "SET GLOBAL max_execution_time = DEFAULT")
		active.awaitReadyz(active.start(active.runArgs()...), 200, "active")
		standby.awaitReadyz(standby.start(active.runArgs()...), 200, "standby")
	})
}

func TestAUnixSocketServesEveryConnection(t *testing.T) {
	t.Parallel()
	m := sandbox.SharedMySQL(t)
	// A socket's path is limited to about 100 bytes.
	socket := filepath.Join(os.TempDir(), fmt.Sprintf("relay-%d.sock", os.Getpid()))
	if err := os.Symlink(filepath.Join(m.DataDir(), "mysqld.sock"), socket); err != nil {
		t.Fatal(err)
	}
	defer os.Remove(socket)
	s := newPrintingSite(t, m, socket)
	s.insert("existing")
	holds(t, s.catchUp("--set=source.start=snapshot"), []string{`"existing"`})
	s.insert("new")
	holds(t, s.catchUp("--set=source.tls.mode=disabled"), []string{`"new"`})
}

//tier:long
func TestPurgingTheRelaysOwnSaveDoesNotHalt(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{})
	s := newPrintingSite(t, m, m.Addr())
	db := m.DB(t, "")
	purge := func() {
		t.Helper()
		executed := query(t, m, "SELECT @@gtid_executed")
		mysqlExec(t, m, "FLUSH BINARY LOGS")
		// The server keeps a file until the dump has moved on.
		for purged := false; !purged; {
			mysqlExec(t, m, "PURGE BINARY LOGS BEFORE NOW() + INTERVAL 1 DAY")
			if err := db.QueryRow("SELECT GTID_SUBSET(?, @@gtid_purged)", executed).Scan(&purged); err != nil {
				t.Fatal(err)
			}
		}
	}
	running := s.start(s.runArgs()...)
	s.awaitReadyz(running, 200, "active")
	s.insert("first")
	running.await(&running.out, `"first"`)
	purge()
	running.stop()
	s.insert("purged while running")
	holds(t, s.catchUp(), []string{`"purged while running"`})

	purge()
	s.insert("purged while stopped")
	holds(t, s.catchUp(), []string{`"purged while stopped"`})

	s.insert("lost")
	purge()
	holds(t, s.exits(exitSource, s.runArgs("--until-caught-up")...), []string{"purged"})
}

func TestSnapshotOfAPatternKeepsDebeziumJSONTypes(t *testing.T) {
	t.Parallel()
	m := sandbox.SharedMySQL(t)
	db := m.NewDatabase(t)
	mysqlExec(t, m,
		"CREATE TABLE "+db+".o1 (id INT PRIMARY KEY, aggregatetype TEXT, aggregateid TEXT, payload JSON)",
		"INSERT INTO "+db+".o1 VALUES (1, 'a', 'k', JSON_OBJECT('at', TIMESTAMP '2024-01-02 03:04:05', 'b', x'01'))")
	value := func(table string) string {
		config := strings.Replace(rules(m.Addr(), nothingListens, db+table, ""), "topic: t", "preset: debezium", 1)
		out := newSite(t, config).exits(0, "run", "--sink=stdout", "--until-caught-up", "--set=source.start=snapshot")
		var record struct{ Value json.RawMessage }
		if err := json.NewDecoder(strings.NewReader(out)).Decode(&record); err != nil || len(record.Value) == 0 {
			t.Fatalf("%v:\n%s", err, out)
		}
		return string(record.Value)
	}
	if named, matched := value(".o1"), value(".o%"); named != matched {
		t.Errorf("by name: %s\nby pattern: %s", named, matched)
	}
}
