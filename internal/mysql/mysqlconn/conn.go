package mysqlconn

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-mysql-org/go-mysql/client"
	"github.com/go-mysql-org/go-mysql/mysql"

	"outbox-relay/internal/mysql/mysqlsession"
)

// Conn is an authenticated MySQL connection. It is not safe for concurrent use.
type Conn struct {
	*client.Conn
	net   net.Conn // the TCP connection, below TLS
	login Login
	stop  func() bool
	rows  *bufio.Reader // for Select; nil until its first call

	deadline      time.Time     // of the present statement
	waitsOnce     bool          // see LimitLockWaits
	failsTimeouts bool          // see FailingTimeouts
	queryLimit    time.Duration // the session's

	ready     atomic.Bool // the server has sent its whole response, and waits for a command
	loggedOut sync.Once
}

// Execute runs a statement within the connection's present deadline.
func (c *Conn) Execute(statement string) (*mysql.Result, error) {
	for {
		c.ready.Store(false)
		result, err := c.Conn.Execute(statement)
		c.ready.Store(err == nil || Refused(err))
		if !c.triesAgain(err) {
			return result, c.explain(err)
		}
	}
}

// Text returns a column of the first row of a result of Execute, or "" if there is none.
func Text(r *mysql.Result, column int) string {
	s, _ := r.GetString(0, column)
	return s
}

// Send starts a command whose response the caller reads. The first four bytes of packet are room for its header.
func (c *Conn) Send(packet []byte) error {
	c.ready.Store(false)
	c.ResetSequence()
	return c.WritePacket(packet)
}

// errEnded means that the server ended an idle session: by wait_timeout, KILL or shutdown.
var errEnded = errors.New("the server ended the session")

// Idle blocks for d, or returns an error as soon as the connection ends. No statement may be running.
func (c *Conn) Idle(ctx context.Context, d time.Duration) error {
	if err := c.net.SetReadDeadline(time.Now().Add(d)); err != nil {
		return err
	}
	var b [1]byte
	n, err := c.Read(b[:]) // bypasses go-mysql's buffer, which is empty between statements
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case n > 0, errors.Is(err, io.EOF):
		return errEnded
	case errors.Is(err, os.ErrDeadlineExceeded):
		return nil
	}
	return Lost(err)
}

// Login returns the login that reaches this connection's server.
func (c *Conn) Login() Login { return c.login }

// Socket returns the connection below TLS. Any goroutine may close it or set its deadline.
func (c *Conn) Socket() net.Conn { return c.net }

// Stream returns the connection on which the packets travel, above TLS, for a caller that reads them itself.
func (c *Conn) Stream() net.Conn { return c.Conn.Conn.Conn }

// Rows runs a statement and returns all its rows as text, with "" for NULL. It waits at most timeout. The whole result
// is held in memory, so it should be small.
func (c *Conn) Rows(ctx context.Context, timeout time.Duration, statement string) ([][]string, error) {
	if err := c.SetDeadline(time.Now().Add(timeout)); err != nil {
		return nil, err
	}
	r, err := c.executeAroundDDL(ctx, statement)
	if err != nil {
		return nil, c.ended(ctx, err)
	}
	if r.Resultset == nil {
		return nil, nil
	}
	rows := make([][]string, len(r.Values))
	for i := range rows {
		rows[i] = make([]string, len(r.Values[i]))
		for j := range rows[i] {
			if rows[i][j], err = r.GetString(i, j); err != nil {
				return nil, err
			}
		}
	}
	return rows, nil
}

// Query is like Rows, but returns only the first column of the first row, or "" if there is none.
func (c *Conn) Query(ctx context.Context, timeout time.Duration, statement string) (string, error) {
	rows, err := c.Rows(ctx, timeout, statement)
	if err != nil || len(rows) == 0 || len(rows[0]) == 0 {
		return "", err
	}
	return rows[0][0], nil
}

// MariaDB reports whether the server is MariaDB.
func (c *Conn) MariaDB() bool { return mysqlsession.IsMariaDB(c.GetServerVersion()) }

// MySQL57 reports whether the server is MySQL 5.7.
func (c *Conn) MySQL57() bool { return mysqlsession.IsMySQL57(c.GetServerVersion()) }
