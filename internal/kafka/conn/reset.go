package conn

import (
	"encoding/binary"
	"net"
	"sync/atomic"
)

// After a normal close, the kernel keeps retransmitting a connection's unsent data for minutes. A Produce request that
// the relay abandoned during a network fault would then reach the broker when the network returns, after the newer
// records of the instance that took over. A compacted topic would keep that outdated record.
//
// So each connection has SO_LINGER set to 0, which makes a close discard the unsent data and send a reset. The option
// is set as soon as the connection is open, because it must also apply when the process is killed.

// resettingConn is a TCP connection to a broker, below TLS. It closes normally only if every request has its response.
type resettingConn struct {
	net.Conn

	// The socket above TLS feeds both counters, because only the socket sees the plain text.
	requests, responses frameCounter
}

func newResettingConn(c net.Conn) *resettingConn {
	setLinger(c, 0)
	return &resettingConn{Conn: c}
}

// Close may be called at any time, and from any goroutine.
func (c *resettingConn) Close() error {
	if c.responses.complete.Load() >= c.requests.begun.Load() {
		setLinger(c.Conn, -1) // brokers and proxies report resets as errors
	}
	return c.Conn.Close()
}

// setLinger does nothing if a custom Options.Dialer has returned something other than a TCP connection.
func setLinger(c net.Conn, seconds int) {
	if tcp, ok := c.(interface{ SetLinger(seconds int) error }); ok {
		_ = tcp.SetLinger(seconds) // it fails only if the connection is closed already
	}
}

// frameCounter counts the messages in one direction of a connection. Each message begins with its length in four bytes
// (https://kafka.apache.org/protocol#protocol_common). Calls of scan must not overlap.
type frameCounter struct {
	begun, complete atomic.Int64

	length    []byte // the bytes of the current message's length that have passed
	remaining int64  // the bytes of its body that have not
}

// scan takes the next bytes of the stream, which may begin and end anywhere in a message.
func (f *frameCounter) scan(b []byte) {
	const lengthSize = 4
	for len(b) > 0 {
		if len(f.length) == 0 {
			f.begun.Add(1)
		}
		if missing := lengthSize - len(f.length); missing > 0 {
			n := min(missing, len(b))
			f.length, b = append(f.length, b[:n]...), b[n:]
			if n < missing {
				return
			}
			f.remaining = int64(binary.BigEndian.Uint32(f.length))
		}

		n := min(f.remaining, int64(len(b)))
		f.remaining, b = f.remaining-n, b[n:]
		if f.remaining == 0 {
			f.complete.Add(1)
			f.length = f.length[:0]
		}
	}
}
