package wire

import (
	"crypto/tls"
	"time"

	"outbox-relay/internal/mysql/mysqlconn"
)

const (
	// largeRead is the size of a read after which the coalescer waits for more data.
	largeRead = 16 << 10
	// coalescedBytes is how much data it waits for.
	coalescedBytes = 128 << 10
	// coalesceTime bounds the wait. Timers can fire a millisecond late.
	coalesceTime = time.Millisecond
)

// tlsRecord is the most that one read of a TLS connection returns: https://www.rfc-editor.org/rfc/rfc8446#section-5.1
const tlsRecord = 16 << 10

// gatheredTLS reads many records at once, as a read without TLS would. Otherwise the buffer would run out after each
// one, and the wait hook would flush and linger although more has arrived.
type gatheredTLS struct{ *tls.Conn }

// Read blocks for the first record, and adds all that have arrived. It may leave a deadline set.
//
// Errors after the first record are dropped. A timeout keeps the part of a record that has arrived, and the next read
// returns any other error again.
func (g gatheredTLS) Read(b []byte) (int, error) {
	n, err := g.Conn.Read(b)
	if err != nil {
		return n, err
	}

	if n == tlsRecord {
		n += g.readBacklog(b[n:])
	}
	return n + g.readArrived(b[n:]), nil
}

// readBacklog reads for as long as the records are full, but for at most coalesceTime.
func (g gatheredTLS) readBacklog(b []byte) (n int) {
	err := g.SetReadDeadline(time.Now().Add(coalesceTime))
	for last := tlsRecord; err == nil && last == tlsRecord && len(b)-n >= tlsRecord; n += last {
		last, err = g.Conn.Read(b[n:])
	}
	return n
}

// readArrived reads the complete records that TLS or the socket holds. It never waits.
func (g gatheredTLS) readArrived(b []byte) (n int) {
	below, ok := g.NetConn().(*mysqlconn.Transport)
	if !ok {
		return 0
	}
	below.NoWait = true
	defer func() { below.NoWait = false }()

	for n < len(b) {
		more, err := g.Conn.Read(b[n:])
		n += more
		if err != nil {
			break
		}
	}
	return n
}
