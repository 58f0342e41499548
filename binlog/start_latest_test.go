package binlog_test

import (
	"context"
	"testing"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/testkit/sandbox"
)

// MariaDB logs a checkpoint event soon after a rotation. If that overtakes a commit, the snapshot position stays before
// the event until the next write. Waiting for a semi-synchronous replica makes the commit slow enough.
//
//tier:long
func TestAStartOnAnIdleMariaDBDoesNotWaitForACheckpointEvent(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MariaDB11.Options())
	createApp(t, m)
	db := m.DB(t, "")
	sandbox.Eventually(t, "a checkpoint event overtakes a commit", func() bool {
		insertKeys(t, m, "before")
		onServer(t, m, "FLUSH BINARY LOGS", "SET GLOBAL rpl_semi_sync_master_wait_point = AFTER_SYNC, "+
			"rpl_semi_sync_master_timeout = 200, rpl_semi_sync_master_enabled = ON")
		insertKeys(t, m, "overtaken")
		onServer(t, m, "SET GLOBAL rpl_semi_sync_master_enabled = OFF")
		var other string
		var end, snapshot uint64
		sandbox.Require(t, db.QueryRow("SHOW MASTER STATUS").Scan(&other, &end, &other, &other))
		sandbox.Require(t, db.QueryRow("SHOW STATUS LIKE 'Binlog_snapshot_position'").Scan(&other, &snapshot))
		return snapshot < end
	})
	sandbox.Require(t, startAtLatest(t, m, time.Minute))

	// A transaction that is logged but not committed still holds up the start.
	onServer(t, m, "SET GLOBAL rpl_semi_sync_master_timeout = 3600000, rpl_semi_sync_master_enabled = ON")
	committed := make(chan error, 1)
	go func() { committed <- m.Exec(t.Context(), "INSERT INTO app.o(aggregate_id) VALUES ('waiting')") }()
	sandbox.Eventually(t, "the commit waits for a replica", func() bool {
		var name string
		var sessions int
		sandbox.Require(t, db.QueryRow("SHOW STATUS LIKE 'Rpl_semi_sync_master_wait_sessions'").Scan(&name, &sessions))
		return sessions > 0
	})
	if startAtLatest(t, m, 3*time.Second) == nil {
		t.Error("the start did not wait for the commit")
	}
	onServer(t, m, "SET GLOBAL rpl_semi_sync_master_enabled = OFF")
	sandbox.Require(t, <-committed)
}

func startAtLatest(t *testing.T, m *sandbox.MySQL, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(t.Context(), limit)
	defer cancel()
	_, err := binlog.FirstPosition(ctx, binlog.StartOptions{
		Name: t.Name(), Addresses: []string{m.Addr()}, Start: "latest", Login: mysqlconn.Login{User: "root"},
	})
	return err
}
