//tier:long

package binlog_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/testkit/sandbox"
)

func TestAFailoverHaltsOnlyIfItLosesOutboxRows(t *testing.T) {
	t.Parallel()
	for _, flavor := range []sandbox.Flavor{"", sandbox.MariaDB11} {
		t.Run(string(flavor), func(t *testing.T) {
			t.Parallel()
			blue, green := sandbox.RunMySQL(t, flavor.Options()), sandbox.RunMySQL(t, flavor.Options())
			sandbox.Require(t, green.Follow(t.Context(), blue))
			createApp(t, blue)
			onServer(t, blue, "CREATE TABLE app.heartbeat (n INT)", "GRANT USAGE /*M! , SLAVE MONITOR */ ON *.* TO minimal")
			follow := func(name string) *follower {
				f := newFollower(t, blue)
				f.options.Name = name
				return f
			}
			running, restarted := follow("running"), follow("restarted")
			unproved, lossy := follow("unproved"), follow("lossy")
			insertKeys(t, blue, "a")
			sandbox.Require(t, green.CatchUp(t.Context(), blue))
			sandbox.Require(t, green.Promote(t.Context()))
			const heartbeat = "INSERT INTO app.heartbeat VALUES (1)"
			onServer(t, blue, heartbeat)
			readBlue := func(f *follower) {
				f.start(blue).awaitEnd(blue)
				f.park()
			}
			readBlue(restarted)
			readBlue(unproved)
			losses := running.collectLosses()
			running.start(blue, green).awaitEnd(blue)
			onServer(t, blue, "SET GLOBAL read_only = ON")
			insertKeys(t, green, "b")
			running.awaitKeysOrFail("a", "b")
			if found := losses(); len(found) > 0 {
				t.Errorf("possible losses: %v", found)
			}
			running.stop()
			restarted.start(green).awaitKeysOrFail("a", "b")

			unproved.options.Servers = nil // as an earlier release stores it
			unproved.start(green).awaitHalt(binlog.ReasonDiverged, "is missing transactions")

			insertKeys(t, blue, "only on blue")
			onServer(t, blue, heartbeat)
			readBlue(lossy)
			lossy.start(green).awaitHalt(binlog.ReasonDiverged, "is missing transactions")
		})
	}
}

func TestAWriterThatReturnsAsAnAuroraReaderIsNoLoss(t *testing.T) {
	t.Parallel()
	m := appServer(t, sandbox.MySQLOptions{})
	f := newFollower(t, m)
	losses := f.collectLosses()
	insertKeys(t, m, "a")
	f.start(m).awaitKeys("a")
	onServer(t, m, "SET GLOBAL innodb_fast_shutdown = 0")
	m.SetArgs("--innodb-read-only", "--skip-log-bin", "--event-scheduler=OFF")
	sandbox.Require(t, m.Restart(t.Context()))
	f.awaitStall("innodb_read_only")
	sandbox.Require(t, m.Kill())
	m.SetArgs()
	sandbox.Require(t, m.Start(t.Context()))
	insertKeys(t, m, "b")
	f.awaitKeysOrFail("a", "b")
	if found := losses(); len(found) > 0 {
		t.Errorf("possible losses: %v", found)
	}
}

func TestATransactionThatCannotBeSpooled(t *testing.T) {
	t.Parallel()
	m := appServer(t, sandbox.MySQLOptions{})
	keys := strings.Fields("a b c d e f g h")
	beforeLargeTransaction := func(t *testing.T) *follower {
		f := newFollower(t, m)
		f.options.SpoolDir, f.options.SpoolLimit = t.TempDir(), 1<<30
		var rows []string
		for _, key := range keys {
			rows = append(rows, "('"+key+"', REPEAT('y', 300000))")
		}
		onServer(t, m, "INSERT INTO app.o(aggregate_id, payload) VALUES "+strings.Join(rows, ","))
		return f
	}
	t.Run("halts and spares the server", func(t *testing.T) {
		f := beforeLargeTransaction(t)
		obstacle := filepath.Join(t.TempDir(), "spool")
		sandbox.Require(t, os.WriteFile(obstacle, nil, 0o600))
		f.options.SpoolDir = obstacle
		f.start(m).awaitHalt(binlog.ReasonSpoolFull, "limits.spool_dir")
		disconnected := f.reader.Status().Since
		f.await("retries", func(binlog.Status) bool { return f.halts > 5 })
		if !f.reader.Status().Since.Equal(disconnected) {
			t.Error("it requested another dump")
		}
		sandbox.Require(t, os.Remove(obstacle))
		sandbox.Require(t, os.MkdirAll(obstacle, 0o700))
		f.awaitKeys(keys...)
	})
	t.Run("keeps the failure clock running", func(t *testing.T) {
		f := beforeLargeTransaction(t)
		var refusals atomic.Int32
		f.options.ReserveSpool = func(int64) bool {
			refusals.Add(1)
			return false
		}
		var first time.Time
		f.start(m).await("a failure", func(s binlog.Status) bool {
			first = s.FailingSince
			return !first.IsZero()
		})
		seen := refusals.Load()
		f.await("retries", func(binlog.Status) bool { return refusals.Load() > seen+2 })
		if since := f.reader.Status().FailingSince; !since.Equal(first) {
			t.Errorf("failing since %v, want %v", since, first)
		}
	})
}

// rdsConn makes the server show a variable that only Aurora has, in place of one with a name of the same length.
type rdsConn struct{ net.Conn }

func (c rdsConn) Write(p []byte) (int, error) {
	return c.Conn.Write(bytes.ReplaceAll(p, []byte("aurora_version"), []byte("innodb_version")))
}

func (c rdsConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	copy(p, bytes.ReplaceAll(p[:n], []byte("innodb_version"), []byte("aurora_version")))
	return n, err
}

func TestRDSWithoutBinlogRetentionIsALastingWarning(t *testing.T) {
	t.Parallel()
	m := appServer(t, sandbox.MySQLOptions{})
	onServer(t, m, "CREATE TABLE mysql.rds_configuration (name VARCHAR(99) PRIMARY KEY, value VARCHAR(99))",
		"INSERT INTO mysql.rds_configuration VALUES ('binlog retention hours', NULL)")
	f := newFollower(t, m)
	f.options.Login.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
		c, err := new(net.Dialer).DialContext(ctx, network, address)
		return rdsConn{c}, err
	}
	const grant = "GRANT SELECT ON mysql.rds_configuration TO 'minimal'@'%';"
	f.start(m).awaitWarning("binlog_retention", grant)
	onServer(t, m, grant)
	f.awaitWarning("binlog_retention", "rds_set_configuration('binlog retention hours', 72)")
	onServer(t, m, "UPDATE mysql.rds_configuration SET value = 72")
	f.await("no warning", func(s binlog.Status) bool { return len(s.Warnings) == 0 })
}

// cutConn ends when the client first writes.
type cutConn struct{ net.Conn }

func (c cutConn) Write(p []byte) (int, error) { return len(p), c.Close() }

func TestACutLoginDoesNotAdviseDisablingTLS(t *testing.T) {
	t.Parallel()
	_, err := binlog.Dial(t.Context(), mysqlconn.Login{
		Address: sandbox.SharedMySQL(t).Addr(), User: "relay",
		Password: func(context.Context) (string, error) { return "relay", nil },
		TLS:      func(string) (*tls.Config, error) { return &tls.Config{ServerName: "localhost"}, nil },
		Dial: func(ctx context.Context, network, address string) (net.Conn, error) {
			c, err := new(net.Dialer).DialContext(ctx, network, address)
			return cutConn{c}, err
		},
	})
	if err == nil || !strings.Contains(err.Error(), "ends the connection") || strings.Contains(err.Error(), "disabled") {
		t.Errorf("got %v, want an ended connection", err)
	}
}
