package mysqlconn

import (
	"bytes"
	"errors"
	"net"
)

// clearSwitch starts the AuthSwitchRequest packet that asks for the password in clear text.
var clearSwitch = []byte("\xfemysql_clear_password\x00")

// ErrClearText refuses to send a password that anyone on the network could read. go-mysql would send it.
var ErrClearText = errors.New("the server asks for the password in clear text")

// clearTextGuard watches a login without TLS for clearSwitch.
type clearTextGuard struct {
	net.Conn
	loggedIn bool // the login is complete
	received []byte
}

// Read implements net.Conn.
func (g *clearTextGuard) Read(b []byte) (int, error) {
	n, err := g.Conn.Read(b)
	if g.loggedIn {
		return n, err
	}
	g.received = append(g.received, b[:n]...)
	if bytes.Contains(g.received, clearSwitch) {
		return 0, ErrClearText
	}
	if len(g.received) > 1<<16 { // a login is short
		g.received = g.received[len(g.received)-len(clearSwitch):]
	}
	return n, err
}

func (g *clearTextGuard) done() { g.loggedIn, g.received = true, nil }

// Unguarded returns the connection below the guard of a login without TLS, which buffers nothing. It returns any other
// connection as it is.
func Unguarded(conn net.Conn) net.Conn {
	if g, ok := conn.(*clearTextGuard); ok {
		return g.Conn
	}
	return conn
}
