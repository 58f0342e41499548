package wire

import (
	"bytes"
	"crypto/rand"
	"errors"
	"io"
	"syscall"
	"testing"
	"time"

	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/testkit/sandbox"
)

func TestOneReadTakesAllRecordsThatHaveArrived(t *testing.T) {
	t.Parallel()
	const records, size = 50, 300

	for name, c := range map[string]struct {
		late  int // bytes of the last record that arrive after the first read
		first int // records that the first read returns
		end   error
	}{
		"and then the end":        {0, records, io.EOF},
		"and then a reset":        {0, records, syscall.ECONNRESET},
		"and then half of a next": {size / 2, records - 1, io.EOF},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r, w := pairOf(t)
			theirs := &recorded{Conn: w}
			client, server := shakeHands(t, mysqlconn.NewTransport(r, r), theirs)

			data := make([]byte, records*size)
			rand.Read(data)
			theirs.buffer = new(bytes.Buffer)
			for i := range records {
				_, err := server.Write(data[i*size:][:size])
				sandbox.Require(t, err)
			}

			sent, err := w.Write(theirs.buffer.Next(theirs.buffer.Len() - c.late))
			sandbox.Require(t, err)
			for newCoalescer(r).waiting(t) < sent {
				time.Sleep(time.Millisecond)
			}
			if c.end == syscall.ECONNRESET {
				w.SetLinger(0)
			}
			if c.late == 0 {
				w.Close()
			}

			p := NewPackets(client, 1<<20, func() {})
			p.Timeout = time.Hour // a read that waited for the late bytes would hang
			if err := p.fill(1); err != nil || p.w != c.first*size {
				t.Fatalf("the first read returned %d bytes, want %d: %v", p.w, c.first*size, err)
			}

			theirs.buffer.WriteTo(w)
			w.Close()
			if err := p.fill(len(data)); err != nil || !bytes.Equal(p.buf[:p.w], data) {
				t.Fatalf("the %d bytes differ from those sent: %v", p.w, err)
			}

			p.r = p.w
			if err := p.fill(1); !errors.Is(err, c.end) || !p.Failed {
				t.Errorf("the connection ended with %v, want %v", err, c.end)
			}
		})
	}
}

// The reader lingers after a small read, so a read must not be small for lack of room.
func TestTheEndOfTheBufferDoesNotCutAReadShort(t *testing.T) {
	t.Parallel()
	r, w := pairOf(t)
	p := NewPackets(r, 1000, func() {})
	p.r, p.w = 900, 910

	send(t, w, 500)
	for p.batch.waiting(t) < 500 {
		time.Sleep(time.Millisecond)
	}
	if err := p.fill(20); err != nil || p.Bytes != 500 {
		t.Errorf("read %d of 500 bytes: %v", p.Bytes, err)
	}
}
