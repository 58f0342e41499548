package wire

import (
	"bytes"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"net"
	"time"

	"outbox-relay/binlog/event"
)

const (
	// MaxPacket is the payload length that announces a continuation packet.
	MaxPacket  = 0xffffff
	headerSize = event.HeaderSize
	// PacketHead is a packet's header (3 bytes length, 1 byte sequence) and the status byte of its payload.
	PacketHead = 5
)

// Packets splits a replication stream into events. An event that fits its buffer is returned as a slice of it, valid
// until the next call. A larger event is streamed.
//
// Deadlines and the wait hook are used only when the buffer runs out, never per event.
type Packets struct {
	conn    Source
	buf     []byte
	r, w    int
	seq     byte          // sequence number the next packet must carry
	crc     bool          // events end in a CRC-32, according to the last FORMAT_DESCRIPTION
	Timeout time.Duration // read timeout
	wait    func()        // called before each read that may block
	Bytes   uint64        // read from the connection
	Counted uint64        // the part of Bytes already added to the metrics
	big     bigEvent
	batch   *coalescer
	Failed  bool // the connection failed, so incomplete data is not corruption
}

// Source is a replication connection, or an archived file that is framed like one.
type Source interface {
	io.Reader
	SetReadDeadline(time.Time) error
}

// NewPackets reads a dump through a buffer of size bytes. It calls wait before each read that may block.
func NewPackets(conn net.Conn, size int, wait func()) *Packets {
	p := &Packets{
		conn: conn, buf: make([]byte, size), seq: 1, crc: true, Timeout: time.Minute, wait: wait, batch: newCoalescer(conn),
	}
	if secure, ok := conn.(*tls.Conn); ok {
		p.conn = gatheredTLS{secure}
	}
	return p
}

// NewFilePackets is like NewPackets for a file that is framed as a dump. It reads into buf.
func NewFilePackets(file Source, buf []byte, wait func()) *Packets {
	p := NewPackets(nil, 0, wait)
	p.conn, p.buf = file, buf
	return p
}

// Buffer returns the read buffer, for reuse once p is no longer read.
func (p *Packets) Buffer() []byte { return p.buf }

// Unfinished returns the body of a streamed event that was not read to its end, or nil.
func (p *Packets) Unfinished() BigBody {
	if p.big.left > 0 {
		return &p.big
	}
	return nil
}

// Ready reports whether the whole next packet is buffered, or is too large for the buffer and will be streamed.
func (p *Packets) Ready() bool {
	have := p.w - p.r
	if have < 4 {
		return false
	}
	n := packetLength(p.buf[p.r:])
	return have >= 4+n || n+4 > len(p.buf)
}

func packetLength(b []byte) int { return int(b[0]) | int(b[1])<<8 | int(b[2])<<16 }

// fill makes at least n unread bytes available; n must not exceed the buffer.
func (p *Packets) fill(n int) error {
	if p.w-p.r >= n {
		return nil
	}
	return p.receive(n)
}

// receive reads until n unread bytes are buffered.
func (p *Packets) receive(n int) error {
	// Make all the room there is: a read that the buffer cuts short looks as if nothing more had arrived.
	p.w = copy(p.buf, p.buf[p.r:p.w])
	p.r = 0

	for p.w-p.r < n {
		p.wait()
		p.batch.await()
		if err := p.conn.SetReadDeadline(time.Now().Add(p.Timeout)); err != nil {
			return fmt.Errorf("reading the stream: %w", err)
		}
		m, err := p.conn.Read(p.buf[p.w:])
		p.batch.lastRead = m
		p.w += m
		p.Bytes += uint64(m)
		if err != nil && p.w-p.r < n {
			p.Failed = true
			if errors.Is(err, io.EOF) && p.w > p.r {
				err = io.ErrUnexpectedEOF
			}
			return fmt.Errorf("reading the stream: %w", err)
		}
	}
	return nil
}

// Next reads the next event into ev. It blocks until the event arrives, the read times out or the connection closes. It
// returns a *ServerError for an ERR packet, and io.EOF for an EOF packet.
func (p *Packets) Next(ev *Event) error {
	if p.big.left > 0 {
		return fmt.Errorf("%w: the previous event was not consumed", ErrCorrupt)
	}
	if err := p.fill(PacketHead); err != nil {
		return err
	}
	n, err := p.packetHeader()
	if err != nil {
		return err
	}
	if n == 0 {
		return fmt.Errorf("%w: empty packet", ErrCorrupt)
	}
	if status := p.buf[p.r+4]; status != 0 {
		return p.endPacket(status, n)
	}
	if n < 1+headerSize {
		return fmt.Errorf("%w: packet of %d bytes holds no event header", ErrCorrupt, n)
	}
	if n == MaxPacket || n+4 > len(p.buf) {
		return p.startBig(ev, n)
	}
	if err := p.fill(4 + n); err != nil {
		return err
	}
	whole := p.buf[p.r+PacketHead : p.r+4+n]
	p.r += 4 + n
	if err := ev.Header.Parse(whole); err != nil {
		return fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	if int(ev.Size) != len(whole) {
		return fmt.Errorf("%w: event says %d bytes, packet holds %d", ErrCorrupt, ev.Size, len(whole))
	}
	ev.Big = nil
	if ev.Type == event.TypeFormatDescription {
		// The byte before its CRC names the checksum algorithm. Its own layout is the same for every algorithm.
		if len(whole) < headerSize+5 {
			return fmt.Errorf("%w: format description of %d bytes", ErrCorrupt, len(whole))
		}
		if binary.LittleEndian.Uint16(whole[headerSize:]) == 4 { // the binlog version; otherwise the type may be damaged
			p.crc = whole[len(whole)-5] == 1
		}
	} else if !p.crc {
		ev.Body = whole[headerSize:]
		return nil
	}
	if len(whole) < headerSize+4 || p.crc && !event.VerifyChecksum(whole) {
		return fmt.Errorf("%w: checksum of %s ending at %d", ErrCorrupt, ev.Type, ev.LogPos)
	}
	ev.Body = whole[headerSize : len(whole)-4] // a format description has these 4 bytes even without checksums
	return nil
}

// packetHeader checks the sequence number of the packet at the read position and returns its length.
func (p *Packets) packetHeader() (int, error) {
	b := p.buf[p.r:]
	if b[3] != p.seq {
		return 0, fmt.Errorf("%w: packet number %d instead of %d", ErrCorrupt, b[3], p.seq)
	}
	p.seq++
	return packetLength(b), nil
}

// endPacket turns the ERR or EOF packet of n bytes at the read position into an error.
func (p *Packets) endPacket(status byte, n int) error {
	if status == 0xfe && n < 9 {
		return io.EOF
	}
	if status != 0xff {
		return fmt.Errorf("%w: packet status %#x", ErrCorrupt, status)
	}
	n = min(n, len(p.buf)-4)
	if err := p.fill(4 + n); err != nil {
		return err
	}
	b := p.buf[p.r+PacketHead : p.r+4+n]
	if len(b) < 2 {
		return fmt.Errorf("%w: error packet of %d bytes", ErrCorrupt, n)
	}
	e := &ServerError{Code: binary.LittleEndian.Uint16(b)}
	b = b[2:]
	if len(b) >= 6 && b[0] == '#' {
		b = b[6:]
	}
	e.Text = string(bytes.TrimRight(b, "\x00"))
	return e
}

// bigEvent streams an event larger than the buffer. Read returns the body, and verifies the checksum at its end.
type bigEvent struct {
	p      *Packets
	packet int    // bytes of the current packet not yet read
	last   bool   // the current packet is the last one of the event
	left   int    // bytes of body and checksum not yet read
	sum    uint32 // CRC-32 so far
	tail   int    // 4 with a checksum, else 0
}

// startBig consumes the head of a packet of n bytes whose event does not fit the buffer.
func (p *Packets) startBig(ev *Event, n int) error {
	if err := p.fill(PacketHead + headerSize); err != nil {
		return err
	}
	head := p.buf[p.r+PacketHead : p.r+PacketHead+headerSize]
	h, err := event.ParseHeader(head)
	if err != nil {
		return fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	p.r += PacketHead + headerSize
	p.big = bigEvent{p: p, packet: n - 1 - headerSize, last: n < MaxPacket, left: int(h.Size) - headerSize}
	p.big.sum = crc32.ChecksumIEEE(head)
	if p.crc {
		p.big.tail = 4
	}
	if p.big.left < p.big.packet || p.big.last && p.big.left != p.big.packet {
		return fmt.Errorf("%w: event says %d bytes, packet holds %d", ErrCorrupt, h.Size, n-1)
	}
	*ev = Event{Header: h, Big: &p.big}
	return nil
}

// Len returns the number of unread body bytes.
func (b *bigEvent) Len() int { return max(b.left-b.tail, 0) }

// Read implements io.Reader over the body.
func (b *bigEvent) Read(dst []byte) (int, error) {
	if b.Len() == 0 {
		if err := b.finish(); err != nil {
			return 0, err
		}
		return 0, io.EOF
	}
	chunk, err := b.chunk(min(len(dst), b.Len()))
	n := copy(dst, chunk)
	return n, err
}

// chunk returns up to limit bytes of the event from the buffer and consumes them.
func (b *bigEvent) chunk(limit int) ([]byte, error) {
	p := b.p
	if b.packet == 0 {
		if b.last {
			return nil, fmt.Errorf("%w: event ends %d bytes early", ErrCorrupt, b.left)
		}
		if err := p.fill(4); err != nil {
			return nil, err
		}
		n, err := p.packetHeader()
		if err != nil {
			return nil, err
		}
		p.r += 4
		b.packet, b.last = n, n < MaxPacket
		if n == 0 {
			return nil, nil
		}
	}
	if p.r == p.w {
		if err := p.fill(1); err != nil {
			return nil, err
		}
	}
	n := min(limit, b.packet, p.w-p.r)
	c := p.buf[p.r : p.r+n]
	p.r += n
	b.packet -= n
	b.left -= n
	if b.left >= b.tail {
		b.sum = crc32.Update(b.sum, crc32.IEEETable, c)
	}
	return c, nil
}

// finish consumes the checksum and any empty last packet, and verifies the checksum.
func (b *bigEvent) finish() error {
	var sum [4]byte
	for got := 0; b.left > 0; {
		c, err := b.chunk(b.left)
		if err != nil {
			return err
		}
		got += copy(sum[got:], c)
	}
	for !b.last {
		if _, err := b.chunk(0); err != nil {
			return err
		}
	}
	if b.tail == 4 && binary.LittleEndian.Uint32(sum[:]) != b.sum {
		b.tail = 0
		return fmt.Errorf("%w: checksum of a large event", ErrCorrupt)
	}
	b.tail = 0
	return nil
}

// Skip discards the rest of the event and verifies the checksum.
func (b *bigEvent) Skip() error {
	for b.Len() > 0 {
		if _, err := b.chunk(b.Len()); err != nil {
			return err
		}
	}
	return b.finish()
}
