package binlog_test

import (
	"testing"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/testkit/sandbox"
)

// The session settings name only variables that the oldest servers have.
//
//tier:long
func TestOldServersAcceptTheSessionSettings(t *testing.T) {
	t.Parallel()
	for _, version := range []string{"5.7", "8.0.19"} {
		t.Run(version, func(t *testing.T) {
			m := sandbox.RunMySQL(t, sandbox.MySQLOptions{Version: version})
			if err := m.Exec(t.Context(), "SET GLOBAL autocommit = 0, GLOBAL completion_type = 'RELEASE'"); err != nil {
				t.Fatal(err)
			}
			c, err := binlog.Dial(t.Context(), mysqlconn.Login{Address: m.Addr(), User: "root", Timeout: time.Minute})
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			got, err := c.Query(t.Context(), time.Minute, "SELECT CONCAT(@@autocommit, ' ', @@completion_type)")
			if err != nil || got != "1 NO_CHAIN" {
				t.Errorf("got %q, %v", got, err)
			}
		})
	}
}
