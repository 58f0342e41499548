package tlsfault_test

import (
	"errors"
	"net"
	"os"
	"syscall"
	"testing"

	"outbox-relay/internal/support/tlsfault"
)

type failingConn struct {
	net.Conn
	err error
}

func (c failingConn) Write([]byte) (int, error) { return 0, &net.OpError{Op: "write", Err: c.err} }

func TestLoginConnIgnoresOnlyAResetDuringTheLogin(t *testing.T) {
	causes := map[error]error{syscall.EPIPE: nil, syscall.ECONNRESET: nil, os.ErrDeadlineExceeded: os.ErrDeadlineExceeded}
	for cause, want := range causes {
		c := &tlsfault.LoginConn{Conn: failingConn{err: cause}}
		if _, err := c.Write([]byte("login")); !errors.Is(err, want) {
			t.Errorf("%v during the login: got %v, want %v", cause, err, want)
		}
		c.Accepted()
		if _, err := c.Write([]byte("request")); !errors.Is(err, cause) {
			t.Errorf("after the login: got %v, want %v", err, cause)
		}
	}
}
