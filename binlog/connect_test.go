package binlog_test

import (
	"context"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlsession"
	"outbox-relay/internal/testkit/sandbox"
)

// routeTo sends each new connection to the server that pick returns, as a virtual IP or a balancer does.
func (f *follower) routeTo(pick func() *sandbox.MySQL) {
	f.options.Login.Dial = func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, pick().Addr())
	}
}

// purgeEverything repeats the purge, because the dump thread of a closed connection can hold a file for a while.
func (f *follower) purgeEverything(m *sandbox.MySQL) {
	f.t.Helper()
	onServer(f.t, m, "FLUSH LOCAL BINARY LOGS")
	f.await("the purge", func(binlog.Status) bool {
		onServer(f.t, m, "PURGE BINARY LOGS BEFORE NOW() + INTERVAL 1 DAY")
		return text(f.t, m, "SELECT GTID_SUBSET(@@global.gtid_executed, @@global.gtid_purged)") == "1"
	})
}

// canResume asks what the check command asks. The follower must be stopped.
func (f *follower) canResume(m *sandbox.MySQL) error {
	login := f.options.Login
	login.Address = m.Addr()
	c, err := binlog.Dial(f.t.Context(), login)
	if err != nil {
		return err
	}
	defer c.Close()
	s, err := c.Server(m.Addr())
	if err != nil {
		return err
	}
	return c.CanResume(f.t.Context(), s, f.options)
}

//tier:long
func TestChoosingBetweenAPrimaryAndItsReplica(t *testing.T) {
	t.Parallel()
	primary := appServer(t, sandbox.MySQLOptions{})
	replica := appReplica(t, primary)
	run := func(name string, test func(*testing.T, *follower)) {
		t.Run(name, func(t *testing.T) {
			onServer(t, replica, "STOP REPLICA", "CHANGE REPLICATION FILTER REPLICATE_IGNORE_DB = (), REPLICATE_DO_DB = ()")
			if err := replica.Follow(t.Context(), primary); err != nil {
				t.Fatal(err)
			}
			insertKeys(t, primary, "replication runs")
			waitForSet(t, replica, executedOn(t, primary))
			test(t, newFollower(t, replica))
		})
	}
	run("a detached replica is stale", func(t *testing.T, f *follower) {
		onServer(t, replica, "STOP REPLICA", "RESET REPLICA ALL")
		f.start(replica).awaitReading(replica)
		f.await("a stale source", func(s binlog.Status) bool { return s.Idle && strings.Contains(staleText(s), "read-only") })
	})
	run("an address that moved is followed", func(t *testing.T, f *follower) {
		var target atomic.Pointer[sandbox.MySQL]
		target.Store(replica)
		f.routeTo(target.Load)
		f.start(replica).awaitReading(replica)
		onServer(t, replica, "STOP REPLICA")
		f.await("a stale source", func(s binlog.Status) bool { return s.Stale != nil })
		target.Store(primary)
		insertKeys(t, primary, "a")
		f.awaitKeys("a")
	})
	run("an address that moved is followed from a healthy server", func(t *testing.T, f *follower) {
		var target atomic.Pointer[sandbox.MySQL]
		target.Store(replica)
		f.routeTo(target.Load)
		f.moveInterval = 100 * time.Millisecond
		f.start(replica).awaitReading(replica)
		insertKeys(t, primary, "a") // the check of the filters opens the monitor's connection
		f.awaitKeys("a")
		target.Store(primary)
		id := serverState(t, primary).UUID
		f.await("a dump of the primary", func(s binlog.Status) bool { return s.ServerUUID == id })
	})
	run("an address behind a balancer has not moved", func(t *testing.T, f *follower) {
		var dials atomic.Int32
		f.routeTo(func() *sandbox.MySQL {
			if dials.Add(1)%4 == 0 {
				return replica
			}
			return primary
		})
		f.options.Login.Address = replica.Addr()
		if binlog.HasMoved(t.Context(), f.options.Login, text(t, replica, "SELECT "+mysqlsession.InstanceSQL(""))) {
			t.Error("it has moved")
		}
	})
	run("a replica of a former primary is stale", func(t *testing.T, f *follower) {
		next := appServer(t, sandbox.MySQLOptions{})
		// None of these hides it: a channel left by the promotion, a second address, a lesser problem of the replica.
		onServer(t, next, "CHANGE REPLICATION SOURCE TO SOURCE_HOST = '127.0.0.1'")
		f.options.Addresses = []string{replica.Addr(), next.Addr(), sandbox.RunProxy(t, next.Addr()).Addr()}
		f.start().awaitReading(replica)
		reconfigureReplica(t, replica, "SET GLOBAL replica_preserve_commit_order = OFF")
		defer reconfigureReplica(t, replica, "SET GLOBAL replica_preserve_commit_order = ON")
		f.await("a stale source", func(s binlog.Status) bool {
			insertKeys(t, next, "a")
			return strings.Contains(staleText(s), "does not receive the writes that are made on the server at "+next.Addr())
		})
	})
	run("a balancer does not end the dump", func(t *testing.T, f *follower) {
		var detours atomic.Int32
		f.routeTo(func() *sandbox.MySQL {
			if detours.Add(-1) >= 0 {
				return primary
			}
			return replica
		})
		f.options.Heartbeat = 10 * time.Second // a slow server must not end it either
		f.start(replica).awaitReading(replica)
		detours.Store(3)
		since := f.reader.Status().Since
		onServer(t, primary, "CREATE DATABASE balanced")
		f.awaitPosition(executedOn(t, primary))
		if s := f.reader.Status(); !s.Since.Equal(since) {
			t.Errorf("the reader reconnected: %+v", s)
		}
	})
	run("narrowing the pattern ends a filter halt", func(t *testing.T, f *follower) {
		reconfigureReplica(t, replica, "CHANGE REPLICATION FILTER REPLICATE_IGNORE_DB = (scratch)")
		insertKeys(t, primary, "a")
		waitForSet(t, replica, executedOn(t, primary))
		narrow := f.options.Tables
		f.options.Tables = []catalog.TableName{{Schema: "%", Name: "o"}}
		f.start(replica).awaitHalt(binlog.ReasonFiltered, "narrow the pattern")
		f.stop()
		f.options.Tables = narrow
		if err := f.canResume(replica); err != nil {
			t.Error(err)
		}
		f.start(replica).awaitKeys("a")
	})
	run("reading as primary ends a filter halt only if the server was writable", func(t *testing.T, f *follower) {
		promoted := newFollower(t, replica)
		reconfigureReplica(t, replica, "CHANGE REPLICATION FILTER REPLICATE_DO_DB = (other)")
		onServer(t, primary, "CREATE DATABASE other")
		waitForSet(t, replica, executedOn(t, primary))
		promoted.start(replica).awaitHalt(binlog.ReasonFiltered, "replicate-do-db")
		promoted.stop()
		onServer(t, replica, "SET GLOBAL read_only = OFF")
		f.start(replica).awaitHalt(binlog.ReasonFiltered, "set source.read_from to primary")
		f.options.Primary, promoted.options.Primary = true, true
		promoted.start(replica).awaitHalt(binlog.ReasonFiltered, "had a filter")
		f.start(replica).awaitReading(replica)
	})
	run("the first position comes from the server that will be read", func(t *testing.T, f *follower) {
		f.start(primary).purgeEverything(replica)
		wantFrom := func(m *sandbox.MySQL, addresses ...string) {
			t.Helper()
			got, err := binlog.FirstPosition(t.Context(), binlog.StartOptions{
				Login: f.options.Login, Tables: f.options.Tables, Addresses: addresses, Start: "earliest",
			})
			want := strings.ReplaceAll(text(t, m, "SELECT @@global.gtid_purged"), "\n", "")
			if err != nil || got.String() != want {
				t.Errorf("got %v, %v; want %q", got, err, want)
			}
		}
		for _, fault := range []string{"STOP REPLICA", "CHANGE REPLICATION FILTER REPLICATE_IGNORE_DB = (app)"} {
			onServer(t, replica, fault)
			wantFrom(primary, replica.Addr(), primary.Addr())
			wantFrom(replica, replica.Addr())
		}
	})
	run("a purged errant transaction is not a gap", func(t *testing.T, f *follower) { // last: the replica diverges
		f.start(replica).awaitReading(replica)
		onServer(t, replica, "SET GLOBAL super_read_only = OFF", "FLUSH PRIVILEGES")
		f.awaitPosition(executedOn(t, replica))
		f.start(primary).awaitPosition(executedOn(t, primary))
		f.purgeEverything(replica)
		if err := replica.Promote(t.Context()); err != nil {
			t.Fatal(err)
		}
		insertKeys(t, replica, "a")
		f.start(replica).awaitKeys("a")
		f.awaitPosition(executedOn(t, replica))
	})
}

// The former server stays healthy, and the connections to it stay open.
//
//tier:slow
func TestAnAddressMovesToAMariaDBWithTheSameServerID(t *testing.T) {
	t.Parallel()
	o := sandbox.MariaDB11.Options()
	o.Args = append(o.Args, "--server-id=1")
	former, next := sandbox.RunMySQL(t, o), sandbox.RunMySQL(t, o)
	const unlogged = "SET sql_log_bin = 0"
	for _, m := range []*sandbox.MySQL{former, next} {
		createApp(t, m)
		onServer(t, m, "GRANT SLAVE MONITOR ON *.* TO minimal")
		resetBinlog(t, m)
	}
	onServer(t, next, unlogged, "RENAME USER minimal TO absent")
	var target atomic.Pointer[sandbox.MySQL]
	target.Store(former)
	f := newFollower(t, former)
	f.routeTo(target.Load)
	f.moveInterval = 100 * time.Millisecond
	f.start(former).awaitReading(former)
	f.await("the monitor's connection", func(binlog.Status) bool {
		return text(t, former, "SELECT COUNT(*) FROM information_schema.processlist "+
			"WHERE user = 'minimal' AND command = 'Sleep' AND time_ms > 500") != "0"
	})
	target.Store(next)
	f.awaitWarning("login", `refuses user "minimal"`)
	onServer(t, next, unlogged, "RENAME USER absent TO minimal")
	insertKeys(t, next, "a")
	f.awaitKeys("a")
}
