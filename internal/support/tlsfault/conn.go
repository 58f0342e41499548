package tlsfault

import (
	"errors"
	"net"
	"sync/atomic"
	"syscall"
)

// LoginConn goes below a TLS client, so that it gets to read why a server refuses it.
//
// Under TLS 1.3 the client's handshake ends before the server has checked the client's certificate. The server then
// sends an alert and resets the connection. If the client's first request comes after that, it fails with a broken
// pipe and the alert stays unread. LoginConn ignores that error; reading the response fails instead.
type LoginConn struct {
	net.Conn
	accepted atomic.Bool
}

// Accepted reports that the server has responded. From then on Write returns every error.
func (c *LoginConn) Accepted() { c.accepted.Store(true) }

// Write implements net.Conn.
func (c *LoginConn) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	if !c.accepted.Load() && (errors.Is(err, syscall.EPIPE) || errors.Is(err, syscall.ECONNRESET)) {
		return len(b), nil
	}
	return n, err
}
