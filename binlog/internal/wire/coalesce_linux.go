package wire

import (
	"net"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"outbox-relay/internal/mysql/mysqlconn"
)

// coalescer batches socket reads during a backlog. The server writes one event at a time, a reader that skips unwatched
// rows is faster, and each wakeup costs as much as skipping tens of kilobytes. So after a large read the coalescer
// raises the socket's low-water mark. It delays data by at most coalesceTime, and not at all after a small read.
type coalescer struct {
	conn     *net.TCPConn // nil disables waiting
	raw      syscall.RawConn
	lastRead int // bytes
	lowWater int // SO_RCVLOWAT: the bytes needed to wake the reader
	enough   func(fd uintptr) bool
}

// newCoalescer returns a coalescer for conn. It waits only on plain TCP: a layer such as TLS may have buffered data.
func newCoalescer(conn net.Conn) *coalescer {
	conn = mysqlconn.Unguarded(conn)
	c := &coalescer{lowWater: 1}
	c.enough = func(fd uintptr) bool {
		n, err := unix.IoctlGetInt(int(fd), unix.SIOCINQ)
		return err == nil && n >= c.lowWater // after an error, the deadline ends the wait
	}
	if tcp, ok := conn.(*net.TCPConn); ok {
		if raw, err := tcp.SyscallConn(); err == nil {
			c.conn, c.raw = tcp, raw
		}
	}
	return c
}

// await waits for more data if the last read was large. It leaves a read deadline set, and errors to the next read.
func (c *coalescer) await() {
	if c.conn == nil {
		return
	}
	if c.lastRead < largeRead {
		c.setLowWater(1)
		return
	}
	if c.lowWater == 1 {
		c.setLowWater(coalescedBytes) // this may grow the socket's buffer
		c.setLowWater(min(coalescedBytes, c.buffer()/4))
	}
	_ = c.conn.SetReadDeadline(time.Now().Add(coalesceTime))
	if c.raw.Read(c.enough) != nil {
		c.setLowWater(1) // so that the next read returns whatever has arrived, or the first byte
	}
}

func (c *coalescer) setLowWater(n int) {
	n = max(n, 1)
	if c.lowWater == n {
		return
	}
	_ = c.raw.Control(func(fd uintptr) {
		if unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_RCVLOWAT, n) == nil {
			c.lowWater = n
		}
	})
}

// buffer returns the size of the socket's receive buffer, which includes the kernel's overhead.
func (c *coalescer) buffer() (n int) {
	_ = c.raw.Control(func(fd uintptr) { n, _ = unix.GetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_RCVBUF) })
	return n
}
