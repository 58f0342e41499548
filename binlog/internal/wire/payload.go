package wire

import (
	"bytes"
	"errors"
	"fmt"
	"io"

	"github.com/klauspost/compress/zstd"

	"outbox-relay/binlog/event"
)

// maxWindow is the largest zstd window accepted. It bounds memory, whatever size a payload claims.
const maxWindow = 32 << 20

// Inflater reads the events of a compressed transaction one at a time. It never holds the whole payload.
type Inflater struct {
	zstd  *zstd.Decoder
	buf   []byte
	first [1]byte // the next event's first byte, if ahead is set
	ahead bool
}

// NewInflater returns an Inflater that buffers events of up to size bytes, and streams larger ones.
func NewInflater(size int) *Inflater { return &Inflater{buf: make([]byte, size)} }

// Close releases the decoder. i may be nil.
func (i *Inflater) Close() {
	if i != nil && i.zstd != nil {
		i.zstd.Close()
	}
}

// Open begins a payload, and returns the reader to pass to Next and AtEnd.
func (i *Inflater) Open(packed io.Reader, c event.Compression) (io.Reader, error) {
	i.ahead = false
	if c == event.CompressionNone {
		return packed, nil
	}
	var err error
	if i.zstd == nil {
		i.zstd, err = zstd.NewReader(packed,
			zstd.WithDecoderConcurrency(1), zstd.WithDecoderLowmem(true), zstd.WithDecoderMaxWindow(maxWindow))
	} else {
		err = i.zstd.Reset(packed)
	}
	return i.zstd, err
}

// PayloadReader parses a payload's header and returns the compressed bytes after it.
func PayloadReader(ev *Event) (io.Reader, event.PayloadHead, error) {
	start := ev.Body
	if ev.Big != nil {
		start = make([]byte, min(event.MaxPayloadHead, ev.Big.Len()))
		if _, err := io.ReadFull(ev.Big, start); err != nil {
			return nil, event.PayloadHead{}, err
		}
	}
	head, err := event.ParsePayloadHead(start)
	if err != nil {
		return nil, head, fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	if err := checkWindow(head.Compression, start[head.Offset:]); err != nil {
		return nil, head, fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	rest := io.Reader(bytes.NewReader(start[head.Offset:]))
	if ev.Big != nil {
		rest = io.MultiReader(rest, ev.Big)
	}
	return rest, head, nil
}

// WindowError means that a payload needs too much memory to inflate.
type WindowError struct{ window uint64 }

func (e *WindowError) Error() string {
	return fmt.Sprintf("the compressed transaction needs a window of %d MiB, more than the %d MiB allowed",
		e.window>>20, maxWindow>>20)
}

// checkWindow checks the zstd frame header. A server exceeds maxWindow only at level 21 or higher, and only for a
// transaction larger than maxWindow.
func checkWindow(c event.Compression, packed []byte) error {
	var h zstd.Header
	if c != event.CompressionZSTD || h.Decode(packed) != nil || h.Skippable {
		return nil
	}
	window := h.WindowSize
	if h.SingleSegment {
		window = h.FrameContentSize
	}
	if window > maxWindow {
		return &WindowError{window}
	}
	return nil
}

// AtEnd reports whether nothing follows, by reading one byte ahead.
func (i *Inflater) AtEnd(in io.Reader) (bool, error) {
	_, err := io.ReadFull(in, i.first[:])
	if err == io.EOF {
		return true, nil
	}
	if err != nil {
		return false, fmt.Errorf("%w: payload: %w", ErrCorrupt, err)
	}
	i.ahead = true
	return false, nil
}

// Next reads a payload's next event, which has no checksum or log position. It returns io.EOF after the last.
func (i *Inflater) Next(in io.Reader) (Event, error) {
	buf, n := i.buf, 0
	if i.ahead {
		n, i.ahead = copy(buf, i.first[:]), false
	}
	if _, err := io.ReadFull(in, buf[n:headerSize]); err != nil {
		if err == io.EOF && n == 0 {
			return Event{}, err
		}
		return Event{}, fmt.Errorf("%w: payload: %w", ErrCorrupt, unexpected(err))
	}
	h, err := event.ParseHeader(buf[:headerSize])
	if err != nil {
		return Event{}, fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	n = int(h.Size) - headerSize
	if n > len(buf) {
		return Event{Header: h, Big: &innerBody{in: in, left: n}}, nil
	}
	if _, err := io.ReadFull(in, buf[:n]); err != nil {
		return Event{}, fmt.Errorf("%w: payload: %w", ErrCorrupt, unexpected(err))
	}
	return Event{Header: h, Body: buf[:n]}, nil
}

func unexpected(err error) error {
	if errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF
	}
	return err
}

// innerBody is the body of a large event inside a payload.
type innerBody struct {
	in   io.Reader
	left int
}

func (b *innerBody) Len() int { return b.left }

func (b *innerBody) Read(p []byte) (int, error) {
	if b.left == 0 {
		return 0, io.EOF
	}
	n, err := b.in.Read(p[:min(len(p), b.left)])
	b.left -= n
	if err == io.EOF && b.left > 0 {
		return n, fmt.Errorf("%w: payload: %w", ErrCorrupt, io.ErrUnexpectedEOF)
	}
	if err != nil && err != io.EOF {
		return n, fmt.Errorf("%w: payload: %w", ErrCorrupt, err)
	}
	return n, nil
}

func (b *innerBody) Skip() error {
	_, err := io.Copy(io.Discard, b)
	return err
}
