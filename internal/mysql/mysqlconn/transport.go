package mysqlconn

import (
	"errors"
	"io"
	"net"
	"os"
	"syscall"
)

// Transport is the connection below TLS, which tls.Conn.NetConn returns. It can read without waiting. A deadline cannot
// do that: once it has passed, a read fails even if data has arrived.
type Transport struct {
	net.Conn

	// NoWait makes Read return os.ErrDeadlineExceeded at once if nothing has arrived, whatever the deadline. TLS then
	// keeps an incomplete record for its next read. Only the goroutine that reads may set it.
	NoWait bool

	socket syscall.RawConn // nil if a test has replaced the network
}

// NewTransport wraps conn, which must read from socket without a buffer of its own.
func NewTransport(conn, socket net.Conn) *Transport {
	t := &Transport{Conn: conn}
	if s, ok := socket.(syscall.Conn); ok {
		t.socket, _ = s.SyscallConn() // fails only for a connection that was never opened
	}
	return t
}

// Read implements net.Conn.
func (t *Transport) Read(b []byte) (int, error) {
	if !t.NoWait {
		return t.Conn.Read(b)
	}
	if t.socket == nil {
		return 0, os.ErrDeadlineExceeded
	}

	var n int
	var err error
	closed := t.socket.Control(func(fd uintptr) { n, err = syscall.Read(int(fd), b) }) // Go's sockets never block
	switch {
	case closed != nil:
		return 0, closed
	case errors.Is(err, syscall.EAGAIN), errors.Is(err, syscall.EINTR):
		return 0, os.ErrDeadlineExceeded
	case err != nil:
		return 0, &net.OpError{Op: "read", Net: t.RemoteAddr().Network(), Addr: t.RemoteAddr(), Err: err}
	case n == 0 && len(b) > 0:
		return 0, io.EOF
	}
	return n, nil
}
