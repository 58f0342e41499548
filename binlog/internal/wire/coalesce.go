package wire

import (
	"crypto/tls"
	"time"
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

// gatheredTLS reads many records at once during a backlog. Otherwise the buffer would run out after each one, and the
// wait hook would send Kafka a few rows at a time.
type gatheredTLS struct{ *tls.Conn }

// Read goes on for as long as the records are full, but for at most coalesceTime. It may leave a deadline set.
func (g gatheredTLS) Read(b []byte) (int, error) {
	n, err := g.Conn.Read(b)
	if err != nil || n < tlsRecord {
		return n, err
	}

	// A timeout keeps the part of a record that has arrived. The next read returns any other error again.
	err = g.SetReadDeadline(time.Now().Add(coalesceTime))
	for last := n; err == nil && last == tlsRecord && len(b)-n >= tlsRecord; n += last {
		last, err = g.Conn.Read(b[n:])
	}
	return n, nil
}
