package produce

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/IBM/sarama"
)

const (
	// maxResponse exceeds any real response, even one with a message for each record.
	maxResponse = 100 << 20
	// minWrite and maxWrite bound one write. A large request is written in pieces, so that its progress is visible. A
	// connection starts at minWrite and adapts to the link's speed.
	minWrite = 64 << 10
	maxWrite = 1 << 20
)

// Login re-authenticates a connection before its session expires.
type Login interface {
	// LogInAt returns when LogIn must be called, or zero for never.
	LogInAt() time.Time
	// LogIn has exclusive use of the connection. An error ends the connection.
	LogIn() error
}

// Done receives a request's response or error. It runs in the connection's reader, so it must not block or call the
// Pipe.
type Done func(*sarama.ProduceResponse, error)

// Pipe carries produce requests over one connection. Only one goroutine may call Renew and Send. When the connection
// ends, every request in flight gets the error.
type Pipe struct {
	conn      net.Conn
	version   int16
	login     Login
	onEnd     func()    // called once when the connection ends, before the requests fail
	lastID    int32     // correlation id of the last request; owned by Send
	loginAt   time.Time // when to log in again; owned by Renew, or by the reader while loginDone
	lastWrite atomic.Int64
	writeSize int // owned by Send

	mu        sync.Mutex
	inFlight  []request
	loginDone chan struct{} // not nil while the reader is asked to log in; closed when it has
	err       error         // why the connection ended
}

// request is a request that awaits its response.
type request struct {
	id      int32
	version int16
	done    Done
}

// NewPipe takes over an open, idle connection for requests of the given version. onEnd is called when the connection
// ends.
func NewPipe(conn net.Conn, version int16, login Login, onEnd func()) (*Pipe, error) {
	p := &Pipe{conn: conn, version: version, login: login, onEnd: onEnd, loginAt: login.LogInAt(), writeSize: minWrite}
	if err := conn.SetDeadline(time.Time{}); err != nil {
		return nil, err
	}
	return p, nil
}

// Version returns the version that was passed to NewPipe.
func (p *Pipe) Version() int16 { return p.version }

// Run reads responses until the connection ends.
func (p *Pipe) Run() {
	err := p.readResponses()
	p.mu.Lock()
	p.err = err
	inFlight, loginDone := p.inFlight, p.loginDone
	p.inFlight, p.loginDone = nil, nil
	p.mu.Unlock()
	p.onEnd()
	if loginDone != nil {
		close(loginDone)
	}
	for _, r := range inFlight {
		r.done(nil, err)
	}
}

// Renew re-authenticates if that is due, after waiting for the responses in flight. Call it before Send.
func (p *Pipe) Renew() {
	if !p.loginAt.IsZero() && !time.Now().Before(p.loginAt) {
		p.requestLogin()
	}
}

// LastWrite returns when part of a request was last written, or zero if none was.
func (p *Pipe) LastWrite() time.Time {
	if at := p.lastWrite.Load(); at != 0 {
		return time.Unix(0, at)
	}
	return time.Time{}
}

// Send writes a request from an Encoder and returns when it is written. done is called exactly once, possibly before
// Send returns.
func (p *Pipe) Send(frame []byte, done Done) {
	p.lastID++
	binary.BigEndian.PutUint32(frame[8:], uint32(p.lastID))
	version := p.version
	if version >= VersionByID {
		version = int16(binary.BigEndian.Uint16(frame[6:]))
	}
	p.mu.Lock()
	if err := p.err; err != nil {
		p.mu.Unlock()
		done(nil, err)
		return
	}
	p.inFlight = append(p.inFlight, request{p.lastID, version, done})
	p.mu.Unlock()
	for len(frame) > 0 {
		begun := time.Now()
		n, err := p.conn.Write(frame[:min(p.writeSize, len(frame))])
		if err != nil {
			_ = p.conn.Close() // the reader then fails the request
			return
		}
		now := time.Now()
		p.lastWrite.Store(now.UnixNano())
		p.adaptWriteSize(n, now.Sub(begun))
		frame = frame[n:]
	}
}

// adaptWriteSize adjusts the write size to the duration of the last write.
func (p *Pipe) adaptWriteSize(n int, took time.Duration) {
	switch {
	case took > time.Second:
		p.writeSize = max(p.writeSize/2, minWrite)
	case took < time.Second/8 && n == p.writeSize:
		p.writeSize = min(p.writeSize*2, maxWrite)
	}
}

// requestLogin asks the reader to log in once nothing is in flight, and waits for that.
func (p *Pipe) requestLogin() {
	loginDone := make(chan struct{})
	p.mu.Lock()
	if p.err != nil {
		p.mu.Unlock()
		return
	}
	p.loginDone = loginDone
	if len(p.inFlight) == 0 {
		_ = p.conn.SetReadDeadline(time.Unix(1, 0)) // wakes the reader
	}
	p.mu.Unlock()
	<-loginDone
}

// readResponses reads responses until an error occurs.
func (p *Pipe) readResponses() error {
	in := bufio.NewReaderSize(p.conn, 4<<10)
	var frame []byte
	for {
		if p.loginDue() {
			if err := p.logInFromReader(); err != nil {
				return err
			}
		}
		head, err := in.Peek(4)
		if errors.Is(err, os.ErrDeadlineExceeded) && in.Buffered() == 0 && p.loginDue() {
			continue
		}
		if err != nil {
			return err
		}
		n := int(int32(binary.BigEndian.Uint32(head)))
		if n < 4 || n > maxResponse {
			return fmt.Errorf("%w: it has %d bytes", ErrMalformed, n)
		}
		_, _ = in.Discard(4)
		if cap(frame) < n {
			frame = make([]byte, n)
		}
		frame = frame[:n]
		if _, err := io.ReadFull(in, frame); err != nil {
			return err
		}
		if err := p.deliver(frame); err != nil {
			return err
		}
		if n > maxReusedBuffer {
			frame = nil
		}
	}
}

// deliver passes a response to its request's callback.
func (p *Pipe) deliver(frame []byte) error {
	id := int32(binary.BigEndian.Uint32(frame))
	p.mu.Lock()
	if len(p.inFlight) == 0 || p.inFlight[0].id != id {
		p.mu.Unlock()
		return fmt.Errorf("%w: unexpected correlation id %d", ErrMalformed, id)
	}
	done, version := p.inFlight[0].done, p.inFlight[0].version
	p.mu.Unlock()
	resp, err := parse(frame[4:], version)
	if err != nil {
		return err
	}
	p.mu.Lock()
	n := copy(p.inFlight, p.inFlight[1:])
	p.inFlight[n] = request{}
	p.inFlight = p.inFlight[:n]
	p.mu.Unlock()
	done(resp, nil)
	return nil
}

// loginDue reports whether the reader should log in now.
func (p *Pipe) loginDue() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.loginDone != nil && len(p.inFlight) == 0
}

// logInFromReader logs in, which reads from the connection, and then lets Renew return.
func (p *Pipe) logInFromReader() error {
	if err := p.conn.SetReadDeadline(time.Time{}); err != nil {
		return err
	}
	if err := p.login.LogIn(); err != nil {
		return err
	}
	p.loginAt = p.login.LogInAt()
	if err := p.conn.SetDeadline(time.Time{}); err != nil { // clears the login's deadlines
		return err
	}
	p.mu.Lock()
	close(p.loginDone)
	p.loginDone = nil
	p.mu.Unlock()
	return nil
}
