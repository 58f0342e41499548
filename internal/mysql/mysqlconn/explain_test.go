package mysqlconn_test

import (
	"testing"
	"time"

	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/testkit/sandbox"
)

// A frozen relay sends its next statement after MySQL has ended the idle session.
func TestAStatementOnASessionThatHasTimedOutGetsAPlainError(t *testing.T) {
	t.Parallel()
	login := mysqlconn.Login{Address: sandbox.SharedMySQL(t).Addr(), User: "root"}
	dial := func() *mysqlconn.Conn {
		c, err := mysqlconn.Dial(t.Context(), login)
		sandbox.Require(t, err)
		t.Cleanup(func() { c.Close() })
		return c
	}
	idle, observer := dial(), dial()
	id, err := idle.Query(t.Context(), time.Minute, "SELECT CONNECTION_ID()")
	sandbox.Require(t, err)
	_, err = idle.Query(t.Context(), time.Minute, "SET SESSION wait_timeout = 1")
	sandbox.Require(t, err)
	sandbox.Eventually(t, "the session has ended", func() bool {
		listed, err := observer.Query(t.Context(), time.Minute, "SELECT 1 FROM information_schema.PROCESSLIST WHERE id = "+id)
		return err == nil && listed == ""
	})

	// Servers before MySQL 8.0.24 close the connection without sending an error first.
	_, err = idle.Query(t.Context(), time.Minute, "SELECT 1")
	if !mysqlconn.Broken(err) ||
		err.Error() != "the server ended the session" && err.Error() != "the connection to the server was lost" {
		t.Errorf("got %v", err)
	}
}
