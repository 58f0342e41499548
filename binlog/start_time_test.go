package binlog_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/testkit/sandbox"
)

// The operator's time is by this host's clock, and commit times are by the server's.
func TestARewindAllowsForAServerWhoseClockIsBehind(t *testing.T) {
	t.Parallel()
	m := sandbox.SharedMySQL(t)
	password := func(context.Context) (string, error) { return "relay", nil }
	c, err := binlog.Dial(t.Context(), mysqlconn.Login{Address: m.Addr(), User: "relay", Password: password})
	sandbox.Require(t, err)
	defer c.Close()
	serverTime := time.Now().Unix()
	m.NewDatabase(t)
	s, err := c.Server(m.Addr())
	sandbox.Require(t, err)
	executed := s.Executed.Clone()
	startNextSecond()

	for _, clock := range []string{"DEFAULT", fmt.Sprint(serverTime)} {
		_, err = c.Execute("SET timestamp = " + clock)
		sandbox.Require(t, err)
		position, err := c.PositionBefore(t.Context(), s, time.Now())
		sandbox.Require(t, err)
		if repeats := !position.ContainsSet(executed); repeats != (clock != "DEFAULT") {
			t.Errorf("with the clock at %s, %s is rewound to %s", clock, executed, position)
		}
	}
}

// Once a replica has logged one transaction of a server, its state claims all the earlier ones too.
//
//tier:slow
func TestARewindDoesNotPassTheBackupOfAMariaDBReplica(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MariaDB11.Options())
	createApp(t, m)
	const insert = "INSERT INTO app.o(aggregate_id) VALUES ('a')"
	c, err := binlog.Dial(t.Context(), mysqlconn.Login{Address: m.Addr(), User: "root"})
	sandbox.Require(t, err)
	defer c.Close()
	for _, own := range [][]string{nil, {"CREATE USER monitor"}, {"SET gtid_domain_id = 5", insert}} {
		onServer(t, m, append([]string{m.ResetSQL()}, own...)...)
		installed := startNextSecond()
		firstWrite := installed.Add(2 * time.Second)
		onServer(t, m, fmt.Sprint("SET server_id = 7, gtid_seq_no = 100, timestamp = ", firstWrite.Unix()), insert)

		s := serverState(t, m)
		for _, to := range []time.Time{installed.Add(-time.Hour), installed} {
			if p, err := c.PositionBefore(t.Context(), s, to); !strings.Contains(fmt.Sprint(err), "reaches back to") {
				t.Errorf("after %q, a rewind to %v is at %q: %v", own, to, p, err)
			}
		}
		_, err = c.PositionBefore(t.Context(), s, firstWrite.Add(time.Second))
		sandbox.Require(t, err)
		if oldest, err := c.OldestBinlogTime(t.Context(), s); err != nil || oldest.Unix() < firstWrite.Unix()-1 {
			t.Errorf("after %q, the binlog begins at %v, but the first write was at %v: %v", own, oldest, firstWrite, err)
		}
	}

	// By default MariaDB logs statements and keeps them for ever. No search may read all of those.
	onServer(t, m, m.ResetSQL(), "SET binlog_format = MIXED", "CREATE TABLE app.old (n INT)")
	for range 64 {
		onServer(t, m, "SET binlog_format = MIXED", "INSERT INTO app.old VALUES (LENGTH('"+strings.Repeat("x", 1<<20)+"'))")
	}
	onServer(t, m, "SET server_id = 7", insert)
	sent := func() (bytes int) {
		text, err := c.Query(t.Context(), time.Minute,
			"SELECT VARIABLE_VALUE FROM information_schema.GLOBAL_STATUS WHERE VARIABLE_NAME = 'BYTES_SENT'")
		sandbox.Require(t, err)
		bytes, err = strconv.Atoi(text)
		sandbox.Require(t, err)
		return bytes
	}
	before := sent()
	_, err = c.OldestBinlogTime(t.Context(), serverState(t, m))
	if read := sent() - before; err != nil || read >= 64<<20 {
		t.Errorf("finding the binlog's beginning read %d bytes: %v", read, err)
	}
}

// A new server may get a heartbeat or a trial row before its backup.
func TestARewindDoesNotPassABackupThatFollowsOwnRows(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{})
	createApp(t, m)
	insertKeys(t, m, "own")
	old, replicated := binlog.ReplicaUUID("old"), time.Now().Add(time.Hour)
	onServer(t, m, fmt.Sprintf("SET GLOBAL gtid_purged = '+%s:1-9'", old), fmt.Sprintf("SET gtid_next = '%s:10'", old),
		fmt.Sprint("SET original_commit_timestamp = ", replicated.UnixMicro()),
		"INSERT INTO app.o(aggregate_id) VALUES ('a')")

	c, err := binlog.Dial(t.Context(), mysqlconn.Login{Address: m.Addr(), User: "root"})
	sandbox.Require(t, err)
	defer c.Close()
	s := serverState(t, m)
	p, err := c.PositionBefore(t.Context(), s, replicated.Add(-time.Minute))
	if !strings.Contains(fmt.Sprint(err), "reaches back to") {
		t.Errorf("a rewind into the backup is at %q: %v", p, err)
	}
	_, err = c.PositionBefore(t.Context(), s, replicated.Add(time.Minute))
	sandbox.Require(t, err)
}

// Reading by GTID would pass the files from before the switch in silence, on the server and in an archive.
//
//tier:slow
func TestNoSearchForATimeReachesBeforeTheSwitchToGTIDs(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MySQLNoGTIDs.Options())
	startNextSecond()
	before := time.Now()
	switchTo := func(modes ...string) {
		for _, mode := range modes {
			onServer(t, m, "SET GLOBAL gtid_mode = "+mode)
		}
	}
	onServer(t, m, "CREATE DATABASE app", "CREATE TABLE app.outbox (id INT PRIMARY KEY)",
		"SET GLOBAL enforce_gtid_consistency = ON")
	switchTo("OFF_PERMISSIVE", "ON_PERMISSIVE", "ON")
	arriveFrom(t, m, elsewhereAt(before.Add(-time.Second)), 0) // setting a server up writes no rows
	switchTo("ON_PERMISSIVE", "OFF_PERMISSIVE")
	for i := range 15 { // more events than one query returns
		onServer(t, m, fmt.Sprint("CREATE DATABASE anonymous", i))
	}
	onServer(t, m, "INSERT INTO app.outbox VALUES (1)")
	switchTo("ON_PERMISSIVE", "ON")
	startNextSecond()
	after := time.Now()
	onServer(t, m, "CREATE DATABASE numbered", "FLUSH BINARY LOGS")

	password := func(context.Context) (string, error) { return "relay", nil }
	search := func(dir string) {
		login := mysqlconn.Login{Address: m.Addr(), User: "relay", Password: password, BinlogDir: dir}
		c, err := binlog.Dial(t.Context(), login)
		sandbox.Require(t, err)
		defer c.Close()
		s, err := c.Server(m.Addr())
		sandbox.Require(t, err)
		if p, err := c.PositionBefore(t.Context(), s, before); !strings.Contains(fmt.Sprint(err), "has GTIDs only back") {
			t.Errorf("with the archive %q, a rewind to before the switch is at %q: %v", dir, p, err)
		}
		if p, err := c.PositionBefore(t.Context(), s, after); err != nil || !p.IsEmpty() {
			t.Errorf("with the archive %q, a rewind to after the switch is at %q: %v", dir, p, err)
		}
		oldest, err := c.OldestBinlogTime(t.Context(), s)
		if err != nil || oldest.Unix() < before.Unix() || oldest.Unix() >= after.Unix() {
			t.Errorf("with the archive %q, the binlog begins at %v, want from %v to %v: %v", dir, oldest, before, after, err)
		}
	}
	search("")
	arriveFrom(t, m, elsewhereAt(before.Add(-time.Second)), 1)
	arriveFrom(t, m, elsewhereAt(after), 0)

	dir := t.TempDir()
	files, err := filepath.Glob(filepath.Join(m.DataDir(), "binlog.0*"))
	sandbox.Require(t, err)
	for _, file := range files {
		content, err := os.ReadFile(file)
		sandbox.Require(t, err)
		sandbox.Require(t, os.WriteFile(filepath.Join(dir, filepath.Base(file)), content, 0o600))
	}
	sandbox.Require(t, m.PurgeAllBut(t.Context(), 1))
	search(dir)
}

// Under OFF_PERMISSIVE, a promoted replica logs its own rows without GTIDs, in the file of the replicated ones.
func TestRowsWithoutGTIDsAfterTheLastReadAreAPossibleLoss(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{})
	createApp(t, m)
	const insert, mode = "INSERT INTO app.o(aggregate_id) VALUES ('a')", "SET GLOBAL gtid_mode = "
	old := binlog.ReplicaUUID("old")
	readThenWrite := func(number int64, writes ...string) binlog.Options {
		place := binlog.Place{Server: old, Last: gtid.GTID{UUID: old, Number: number}}
		place.Micros = time.Now().Add(-time.Minute).UnixMicro()
		onServer(t, m, mode+"ON_PERMISSIVE", mode+"OFF_PERMISSIVE", fmt.Sprintf("SET gtid_next = '%s'", place.Last),
			fmt.Sprint("SET original_commit_timestamp = ", place.Micros), insert)
		o := binlog.Options{Start: serverState(t, m).Executed, Place: place}
		onServer(t, m, append(writes, mode+"ON_PERMISSIVE", mode+"ON", "CREATE DATABASE d"+fmt.Sprint(number))...)
		return o
	}
	arriveFrom(t, m, readThenWrite(1), 0)
	arriveFrom(t, m, readThenWrite(2, insert), 1)

	// On the same server, the coordinates would show such rows, but their file is purged.
	o := readThenWrite(3, "FLUSH BINARY LOGS", insert)
	sandbox.Require(t, m.PurgeAllBut(t.Context(), 3))
	o.Place.Server, o.Place.File = serverState(t, m).UUID, "binlog.000001"
	arriveFrom(t, m, o, 1)

	// If their own file is purged too, only the halt has shown that GTIDs were off.
	f := newFollower(t, m)
	losses := f.collectLosses()
	insertKeys(t, m, "read")
	f.start(m).awaitKeys("read")
	f.stop()
	onServer(t, m, mode+"ON_PERMISSIVE", mode+"OFF_PERMISSIVE", insert)
	f.start(m).awaitHalt(binlog.ReasonGTIDMode, "OFF_PERMISSIVE")
	onServer(t, m, mode+"ON_PERMISSIVE")
	sandbox.Require(t, m.PurgeAllBut(t.Context(), 1))
	onServer(t, m, mode+"ON")
	insertKeys(t, m, "later")
	f.awaitKeys("read", "later")
	if found := losses(); len(found) != 1 {
		t.Errorf("after the halt and a purge, the possible losses are %v", found)
	}

	// A failover needs no list of the files.
	onServer(t, m, "REVOKE REPLICATION CLIENT ON *.* FROM relay")
	o = elsewhereAt(time.Now())
	o.Start = serverState(t, m).Executed
	insertKeys(t, m, "unlisted")
	arriveFrom(t, m, o, 0)
}

// elsewhereAt describes a Reader that comes from another server, where it last read at a time.
func elsewhereAt(read time.Time) binlog.Options {
	place := binlog.Place{Server: binlog.ReplicaUUID("old"), Micros: read.UnixMicro()}
	return binlog.Options{Start: new(gtid.Set), Place: place}
}

// arriveFrom counts the possible losses of a Reader with the Start and Place of from.
func arriveFrom(t *testing.T, m *sandbox.MySQL, from binlog.Options, want int) {
	t.Helper()
	read := time.UnixMicro(from.Place.Micros)
	password := func(context.Context) (string, error) { return "relay", nil }
	var losses []loss.Loss
	o := binlog.Options{
		Name: "arrival", Login: mysqlconn.Login{Address: m.Addr(), User: "relay", Password: password},
		Addresses: []string{m.Addr()}, Start: from.Start, Tables: []catalog.TableName{{Schema: "app", Name: "outbox"}},
		Place: from.Place, Lost: func(l loss.Loss) { losses = append(losses, l) },
	}
	c, err := binlog.Dial(t.Context(), o.Login)
	sandbox.Require(t, err)
	defer c.Close()
	s, err := c.Server(m.Addr())
	sandbox.Require(t, err)
	sandbox.Require(t, c.CanResume(t.Context(), s, o))
	if len(losses) != want {
		t.Errorf("after a transaction at %v, the check reports %v, want %d possible losses", read, losses, want)
	}

	losses = nil
	r, err := binlog.New(o)
	sandbox.Require(t, err)
	defer r.Close()
	_, err = r.Next(t.Context())
	sandbox.Require(t, err)
	if len(losses) != want {
		t.Errorf("after a transaction at %v, the Reader reports %v, want %d possible losses", read, losses, want)
	}
}

// A server that was set up early has purged its first transactions by the time that it gets its backup.
//
//tier:long
func TestASearchForATimeDoesNotPassABackupAfterAPurge(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{})
	createApp(t, m)
	f := newFollower(t, m)
	onServer(t, m, "FLUSH BINARY LOGS")
	sandbox.Require(t, m.PurgeAllBut(t.Context(), 1))
	before := startNextSecond().Format(time.RFC3339)
	onServer(t, m, fmt.Sprintf("SET GLOBAL gtid_purged = '+%s:1-9'", binlog.ReplicaUUID("old")))
	startNextSecond()
	insertKeys(t, m, "a")
	after := startNextSecond().Format(time.RFC3339)
	search := func() {
		t.Helper()
		if p, err := f.first(m, before); !strings.Contains(fmt.Sprint(err), "reaches back to") {
			t.Errorf("a time before the restore is at %q: %v", p, err)
		}
		_, err := f.first(m, after)
		sandbox.Require(t, err)
	}
	search()
	f.options.Login.BinlogDir = t.TempDir()
	search()
	backUp(t, m, "")(f.options.Login.BinlogDir)
	sandbox.Require(t, m.PurgeAllBut(t.Context(), 1))
	search()
}

//tier:slow
func TestAnOldBackupDoesNotRefuseAQuietTime(t *testing.T) {
	t.Parallel()
	for _, flavor := range []sandbox.Flavor{"", "8.0", sandbox.MySQL57} {
		m := sandbox.RunMySQL(t, flavor.Options())
		onServer(t, m, fmt.Sprintf("SET GLOBAL gtid_purged = '%s:1-9'", binlog.ReplicaUUID("old")))
		createApp(t, m)
		onServer(t, m, "FLUSH BINARY LOGS")
		sandbox.Require(t, m.PurgeAllBut(t.Context(), 1))
		quiet := startNextSecond().Format(time.RFC3339)
		startNextSecond()
		insertKeys(t, m, "a")
		if _, err := newFollower(t, m).first(m, quiet); err != nil {
			t.Errorf("%s: %v", m.Version(), err)
		}
	}
}
