package produce

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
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

// Done receives a request's response or error. It runs in the connection's reader, or within Send if the connection has
// already ended. It must not block or call the Pipe.
type Done func(*sarama.ProduceResponse, error)

// Pipe carries produce requests over one connection. One goroutine, the sender, calls Renew and Send. Another, the
// reader, calls Run. When the connection ends, every request in flight gets the error.
//
// A SASL session expires, so the Pipe has to log in again on the same connection. The login reads its own responses,
// which the reader would otherwise take. So the sender only asks for the login and waits, and the reader logs in once
// no request is in flight.
type Pipe struct {
	conn      net.Conn
	version   int16
	login     Login
	onEnd     func()       // called once when the connection ends, before the requests fail
	lastID    int32        // correlation id of the last request; owned by Send
	loginAt   time.Time    // when to log in again; the reader sets it while Renew waits
	lastWrite atomic.Int64 // see LastWrite; in Unix nanoseconds
	writeSize int          // owned by Send

	// mu guards the fields below it.
	mu        sync.Mutex
	inFlight  []request     // oldest first, which is the order of the responses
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
	// An earlier call may have left a deadline. The Pipe has no timeouts: its owner closes a connection that is too slow.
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

	// Once err is set, Send adds no request and Renew asks for no login, so nothing is left waiting.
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
	// A frame begins with its length (4 bytes), the API key (2), the version (2) and the correlation id (4).
	p.lastID++
	binary.BigEndian.PutUint32(frame[8:], uint32(p.lastID))
	version := p.version
	if version >= VersionByID { // such a Pipe also carries requests of earlier versions
		version = int16(binary.BigEndian.Uint16(frame[6:]))
	}

	// The request is listed before it is written, because its response may arrive before Write returns.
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

// adaptWriteSize keeps each write short enough for LastWrite to show progress on a slow link, and otherwise large.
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
		// No response will wake the reader, so a deadline in the past interrupts its read.
		_ = p.conn.SetReadDeadline(time.Unix(1, 0))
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

		// Peek consumes nothing, so requestLogin can interrupt the wait for a response's length.
		head, err := in.Peek(4)
		if errors.Is(err, os.ErrDeadlineExceeded) && in.Buffered() == 0 && p.loginDue() {
			continue
		}
		if err != nil {
			return err
		}

		n := int(int32(binary.BigEndian.Uint32(head)))
		if n < 4 || n > maxResponse { // a response has at least its correlation id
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
		if n > maxReusedBuffer { // one huge response must not keep its memory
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

	// The request stays in flight until its response is parsed, so that Run fails the request if the response is
	// malformed.
	resp, err := parse(frame[4:], version)
	if err != nil {
		return err
	}

	p.mu.Lock()
	p.inFlight = slices.Delete(p.inFlight, 0, 1)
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
	if err := p.conn.SetReadDeadline(time.Time{}); err != nil { // clears the deadline that woke the reader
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
