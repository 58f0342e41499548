package mysqlconn_test

import (
	"context"
	"crypto/tls"
	"fmt"
	"testing"
	"time"

	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/testkit/sandbox"
)

//tier:long
func TestClosing(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{}) // its own server, because Aborted_clients is global
	plain := mysqlconn.Login{Address: m.Addr(), User: "root"}
	secure := plain
	secure.TLSOptional = true
	secure.TLS = func(string) (*tls.Config, error) { return &tls.Config{InsecureSkipVerify: true}, nil }
	observer, err := mysqlconn.Dial(t.Context(), plain)
	sandbox.Require(t, err)
	query := func(statement string) [][]string {
		rows, err := observer.Rows(t.Context(), time.Minute, statement)
		sandbox.Require(t, err)
		return rows
	}
	listed := func(id uint32, condition string) bool {
		return len(query(fmt.Sprintf("SELECT 1 FROM information_schema.PROCESSLIST WHERE id = %d AND %s", id, condition))) > 0
	}
	aborted := func() string { return query("SHOW GLOBAL STATUS LIKE 'Aborted_clients'")[0][1] }

	uses := map[string]func(c *mysqlconn.Conn, cancel func()) error{
		"no statement":        func(*mysqlconn.Conn, func()) error { return nil },
		"an expired deadline": func(c *mysqlconn.Conn, _ func()) error { return c.SetDeadline(time.Unix(1, 0)) },
		"a refused statement": func(c *mysqlconn.Conn, _ func()) error {
			if _, err := c.Execute("nonsense"); !mysqlconn.Refused(err) {
				t.Errorf("the error is %v, want a refusal", err)
			}
			return nil
		},
		"a streamed result": func(c *mysqlconn.Conn, _ func()) error {
			result, err := c.Select(t.Context(), time.Minute, time.Minute, "SELECT 1")
			for more := err == nil; more; {
				more, err = result.Next(make([][]byte, 1))
			}
			return err
		},
		"the end of the context": func(c *mysqlconn.Conn, cancel func()) error {
			cancel()
			if c.Idle(t.Context(), time.Minute) == nil {
				t.Error("the connection outlives its context")
			}
			return nil
		},
	}
	for _, login := range []mysqlconn.Login{plain, secure} {
		for name, use := range uses {
			before := aborted()
			ctx, cancel := context.WithCancel(t.Context())
			var id uint32
			sandbox.Require(t, mysqlconn.With(ctx, login, func(c *mysqlconn.Conn) error {
				id = c.GetConnectionID()
				return use(c, cancel)
			}))
			cancel()
			sandbox.Eventually(t, "the session ends", func() bool { return !listed(id, "TRUE") })
			if aborted() != before {
				t.Errorf("after %s (TLS: %t), the server counts an aborted client", name, login.TLS != nil)
			}
		}
	}

	// Close ends a statement that waits for a lock, on both sides.
	query("SELECT GET_LOCK('held', 0)")
	c, err := mysqlconn.Dial(t.Context(), plain)
	sandbox.Require(t, err)
	id := c.GetConnectionID()
	ended := make(chan error, 1)
	go func() {
		_, err := c.Query(t.Context(), time.Hour, "SELECT GET_LOCK('held', 3600)")
		ended <- err
	}()
	sandbox.Eventually(t, "the statement waits", func() bool { return listed(id, "state = 'User lock'") })
	c.Close()
	if err := <-ended; !mysqlconn.Broken(err) {
		t.Errorf("the error is %v, want a broken connection", err)
	}
	sandbox.Eventually(t, "the server stops waiting", func() bool { return !listed(id, "TRUE") })
}
