package binlog_test

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/testkit/sandbox"
)

func TestAResetIsNoticedBeforeAnythingWasRead(t *testing.T) {
	t.Parallel()
	origins := map[string]func(*testing.T, *sandbox.MySQL, *follower){
		"first start": func(t *testing.T, m *sandbox.MySQL, f *follower) {
			var err error
			f.options.Start, err = binlog.FirstPosition(t.Context(), binlog.StartOptions{
				Addresses: []string{m.Addr()}, Login: f.options.Login, Start: "latest", Servers: &f.options.Servers,
			})
			sandbox.Require(t, err)
		},
		"checkpoint set": func(t *testing.T, m *sandbox.MySQL, f *follower) {
			login := f.options.Login
			login.Address = m.Addr()
			c, err := binlog.Dial(t.Context(), login)
			sandbox.Require(t, err)
			defer c.Close()
			s, err := c.Server(m.Addr())
			sandbox.Require(t, err)
			c.ReadClock(t.Context(), s)
			f.options.Servers = binlog.ServersAfterMove(nil, s, f.options.Start)
		},
		"connection": func(_ *testing.T, m *sandbox.MySQL, f *follower) {
			f.start(m).awaitReading(m)
			f.park()
		},
	}
	for name, o := range map[string]sandbox.MySQLOptions{"MySQL": {}, "MariaDB": sandbox.MariaDB10.Options()} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := sandbox.RunMySQL(t, o)
			createApp(t, m)
			for origin, take := range origins {
				t.Run(origin, func(t *testing.T) {
					resetBinlog(t, m)
					insertKeys(t, m, "old1", "old2")
					f := newFollower(t, m)
					take(t, m, f)
					startNextSecond()

					onServer(t, m, "FLUSH BINARY LOGS")
					control := newFollower(t, m)
					control.options.Servers = f.options.Servers
					insertKeys(t, m, "next")
					control.start(m).awaitKeysOrFail("next")
					if control.park(); control.options.Servers != nil {
						t.Errorf("still remembered: %s", control.options.Servers)
					}

					resetBinlog(t, m)
					insertKeys(t, m, "a", "b", "c")
					f.start(m).await("a halt or a row", func(binlog.Status) bool { return f.halts+len(f.keys) > 0 })
					if f.stop(); len(f.keys) > 0 {
						t.Fatalf("read only %q after the reset", f.keys)
					}
					f.skipHalt(f.start(m).awaitHalt(binlog.ReasonDiverged, "reset or restored"))
					f.start(m).awaitKeysOrFail("a", "b", "c")
					f.stop()
				})
			}
		})
	}
}

//tier:slow
func TestAnotherServerWithTheSameIDIsNoticedBeforeAnythingWasRead(t *testing.T) {
	t.Parallel()
	t.Run("MariaDB at the default server_id", func(t *testing.T) {
		o := sandbox.MariaDB10.Options()
		o.Args = []string{"--server-id=1"}
		moveToATwin(t, sandbox.RunMySQL(t, o), sandbox.RunMySQL(t, o))
	})
	t.Run("MySQL with a copy of auto.cnf", func(t *testing.T) {
		old, next := sandbox.RunMySQL(t, sandbox.MySQLOptions{}), sandbox.RunMySQL(t, sandbox.MySQLOptions{})
		identity, err := os.ReadFile(filepath.Join(old.DataDir(), "auto.cnf"))
		sandbox.Require(t, err)
		sandbox.Require(t, os.WriteFile(filepath.Join(next.DataDir(), "auto.cnf"), identity, 0o600))
		sandbox.Require(t, next.Restart(t.Context()))
		moveToATwin(t, old, next)
	})
}

// moveToATwin takes a position that nothing was read up to from one server to another, whose numbers overtake it.
func moveToATwin(t *testing.T, old, next *sandbox.MySQL) {
	createApp(t, old)
	createApp(t, next)
	insertKeys(t, old, "old1", "old2")
	startNextSecond() // both binlog files are older than the position
	f := newFollower(t, old)
	f.start(old).awaitReading(old)
	f.park()
	startNextSecond()

	insertKeys(t, next, "a", "b", "c")
	f.start(next).await("a halt or a row", func(binlog.Status) bool { return f.halts+len(f.keys) > 0 })
	if f.stop(); len(f.keys) > 0 {
		t.Fatalf("read only %q on the other server", f.keys)
	}
	f.skipHalt(f.start(next).awaitHalt(binlog.ReasonDiverged, "reset or restored"))
	f.start(next).awaitKeysOrFail("a", "b", "c")
}

func TestRowsThatNoBinlogHasAreAPossibleLoss(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{})
	createApp(t, m)
	restart := func(args ...string) {
		sandbox.Require(t, m.Stop(t.Context()))
		m.SetArgs(args...)
		sandbox.Require(t, m.Start(t.Context()))
	}
	f := newFollower(t, m)
	losses := f.collectLosses()
	insertKeys(t, m, "a")
	f.start(m).awaitKeys("a")
	if f.park(); losses() != nil {
		t.Fatal("a healthy server made a possible loss")
	}
	for arg, reason := range map[string]binlog.Reason{
		"--skip-log-bin": binlog.ReasonBinlogOff, "--binlog-ignore-db=app": binlog.ReasonFiltered,
	} {
		restart(arg)
		f.start(m).awaitHalt(reason, "")
		f.park()
		var list loss.List
		for _, l := range losses() {
			list = list.Add(l, time.Now())
		}
		if len(list) != 1 || list[0].Reason != loss.Unlogged || list[0].EndedBefore(time.Now().Add(time.Hour)) {
			t.Errorf("%s: the possible losses are %v", arg, list)
		}
	}
}
