package wire

import (
	"bytes"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http/httptest"
	"os"
	"testing"
	"time"

	"outbox-relay/internal/testkit/sandbox"
)

// recorded keeps what is written to it, and returns that to its readers, once it has a buffer.
type recorded struct {
	net.Conn

	buffer  *bytes.Buffer
	pauseAt int // with so many bytes left, a read times out once; 0 for never
}

func (r *recorded) Write(b []byte) (int, error) {
	if r.buffer == nil {
		return r.Conn.Write(b)
	}
	return r.buffer.Write(b)
}

func (r *recorded) Read(b []byte) (int, error) {
	switch {
	case r.buffer == nil:
		return r.Conn.Read(b)
	case r.pauseAt == 0:
		return r.buffer.Read(b)
	case r.buffer.Len() == r.pauseAt:
		r.pauseAt = 0
		return 0, os.ErrDeadlineExceeded
	}
	return r.buffer.Read(b[:min(len(b), r.buffer.Len()-r.pauseAt)])
}

// shakeHands starts TLS on both ends of a connection.
func shakeHands(t *testing.T, ours, theirs net.Conn) (client, server *tls.Conn) {
	t.Helper()
	certified := httptest.NewTLSServer(nil)
	certified.Close()
	client = tls.Client(ours, &tls.Config{InsecureSkipVerify: true})
	server = tls.Server(theirs, &tls.Config{
		Certificates: certified.TLS.Certificates, SessionTicketsDisabled: true, DynamicRecordSizingDisabled: true,
	})
	done := make(chan error, 1)
	go func() { done <- server.HandshakeContext(t.Context()) }()
	sandbox.Require(t, client.HandshakeContext(t.Context()))
	sandbox.Require(t, <-done)
	return client, server
}

// received returns a TLS connection on which some data has arrived.
func received(t *testing.T, data []byte, pauseAt int) *tls.Conn {
	t.Helper()
	a, b := net.Pipe()
	sandbox.Require(t, a.SetDeadline(time.Now().Add(time.Minute)))
	ours, theirs := &recorded{Conn: a, pauseAt: pauseAt}, &recorded{Conn: b}
	client, server := shakeHands(t, ours, theirs)

	ours.buffer = new(bytes.Buffer)
	theirs.buffer = ours.buffer
	_, err := server.Write(data)
	sandbox.Require(t, err)
	return client
}

func TestABacklogUnderTLSIsNotFlushedAfterEachRecord(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ bytes, pauseAt, waits int }{
		"a small record":            {100, 0, 1},
		"many records":              {10*tlsRecord + 100, 0, 1},
		"the end after a full one":  {10 * tlsRecord, 0, 1},
		"a timeout within a record": {10 * tlsRecord, 2*tlsRecord + 5000, 2},
	} {
		data := make([]byte, c.bytes)
		rand.Read(data)
		waits := 0
		p := NewPackets(received(t, data, c.pauseAt), 1<<20, func() { waits++ })
		if err := p.fill(len(data)); err != nil || waits != c.waits || !bytes.Equal(p.buf[:p.w], data) {
			t.Errorf("%s: %d bytes after %d waits, %v", name, p.w, waits, err)
		}

		p.r = p.w
		if err := p.fill(1); !errors.Is(err, io.EOF) || !p.Failed {
			t.Errorf("%s: the end of the connection is %v", name, err)
		}
	}
}
